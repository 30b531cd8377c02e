package planner

import (
	"fmt"
	"slices"
	"strings"

	"healer/internal/rules/undelivered"
	"healer/topology"
)

// obstacle is why a laggard cannot read from a source.
type obstacle struct {
	reason Reason
	// node is the server on which the obstacle has to be removed.
	node string
	// why completes the sentence "n2 lacks ..., which n1 holds, but".
	why    string
	remedy string
}

// onlyWALMissing reports whether the source lacks only the WAL: it has the rows, and replicates their table. A table that the
// source does not publish does not qualify, because comparing an unreplicated table would prove nothing.
func (o obstacle) onlyWALMissing() bool {
	return slices.Contains([]Reason{SlotMissing, SlotLost, SlotYounger, PublicationYounger}, o.reason)
}

// route says how target can get origin's transactions from the WAL of the source s: through a clone left by an earlier run of the
// recovery, or through a new copy of the recovery slot. The obstacle is nil if that is possible.
func route(origin string, s, target survivor) (Lane, *obstacle) {
	slot, hasSlot := s.Slot(topology.SlotRecovery, target.Name, "")
	clone, hasClone := s.Slot(topology.SlotClone, target.Name, origin)
	lane := Lane{
		Target: target.Name, Source: s.Name,
		Slot:  topology.RecoverySlotName(s.Database, s.Name, target.Name),
		Clone: topology.CloneSlotName(s.Database, s.Name, target.Name, origin),
	}
	if hasSlot {
		lane.Slot = slot.Name
	}
	if hasClone {
		lane.Clone = clone.Name
	}
	// Reuse an existing clone, unless it is ahead of the recovery slot. Then it has been advanced, and is recreated.
	read := lane.Slot
	switch {
	case hasClone && undelivered.Readable(clone) && (!hasSlot || !undelivered.Readable(slot) || clone.Confirmed <= slot.Confirmed):
		read = lane.Clone
	case hasSlot && undelivered.Readable(slot):
	default:
		return lane, noSlot(origin, s, target.NodeState, hasSlot || hasClone)
	}
	return lane, checkDecodable(origin, s, target, read)
}

// noSlot explains why the source has no slot to read the gap from.
func noSlot(origin string, s survivor, target topology.NodeState, lost bool) *obstacle {
	remedy := "healer slots list shows the slots; if the transactions stay missing, " + byRows(origin, target)
	if lost {
		return &obstacle{SlotLost, s.Name, "the recovery slot on " + s.Name + " has lost its WAL", remedy}
	}
	if seed, ok := s.Slot(topology.SlotSeed, target.Name, ""); ok {
		return &obstacle{
			SlotYounger, s.Name,
			fmt.Sprintf("slot %s on %s was created when the transactions were already missing, so their WAL may be gone", seed.Name, s.Name), remedy,
		}
	}
	return &obstacle{SlotMissing, s.Name, s.Name + " has no recovery slot for " + target.Name + ", so the WAL may be gone", remedy}
}

// checkDecodable compares the tables that the source publishes with those of target. If the tables were not read, it finds no
// obstacle, and any difference shows up during the replay.
func checkDecodable(origin string, s, target survivor, slot string) *obstacle {
	if !hasSchemaFor(s, origin) || !hasSchemaFor(target, origin) {
		return nil
	}
	published, younger := map[topology.TableName]topology.Table{}, map[topology.TableName]bool{}
	for _, t := range s.Schema.Publishes[target.Name] {
		published[t.TableName] = t
	}
	for _, t := range s.Schema.Younger[slot] {
		younger[t] = true
	}
	absent := map[topology.TableName]bool{}
	for _, t := range s.Schema.Receives {
		absent[t.TableName] = t.Missing
	}
	var missing []string
	for _, t := range target.Schema.Receives {
		from, there := published[t.TableName]
		switch {
		case !there && absent[t.TableName]: // it was renamed or dropped on one of them
			missing = append(missing, fmt.Sprintf("%s has no table %s", s.Name, t.TableName))
			continue
		case !there && s.Engine == "spock":
			return &obstacle{
				PublicationMissing, s.Name,
				fmt.Sprintf("table %s is not in any replication set that is used to decode the WAL of %s", t.TableName, s.Name),
				"start " + origin + ", which then sends the transactions itself, and add the table to the set on " + s.Name + " (spock.repset_add_table); if " + origin + " is gone, " + rebuild(target.NodeState),
			}
		case !there:
			return &obstacle{
				PublicationMissing, s.Name,
				fmt.Sprintf("no publication on %s includes table %s, so its changes cannot be decoded from the WAL", s.Name, t.TableName),
				"the agent of " + s.Name + " creates the publication healer for future recoveries; if the transactions stay missing, " + rebuild(target.NodeState),
			}
		case younger[t.TableName]:
			return &obstacle{
				PublicationYounger, s.Name,
				fmt.Sprintf("table %s may have been added to the publication on %s after the position of slot %s, "+
					"so its earlier changes cannot be decoded from the WAL",
					t.TableName, s.Name, slot),
				"healer slots list shows the slot's position; if the transactions stay missing, " + byRows(origin, target.NodeState),
			}
		}
		missing = append(missing, differs(s.Name, target.Name, from, t)...)
	}
	if len(missing) == 0 || target.Schema.Queued {
		return nil
	}
	return &obstacle{
		SchemaMismatch, target.Name, strings.Join(missing, "; "),
		"if a migration is running, finish it on both nodes; otherwise create the missing objects on " + target.Name +
			" as they are on " + s.Name + "; Healer then continues automatically",
	}
}

// hasSchemaFor reports whether the node's tables were read for a plan about origin.
func hasSchemaFor(s survivor, origin string) bool {
	return s.Schema != nil && s.Schema.Origin == origin
}

// differs lists the reasons why target cannot apply changes to the table as the source publishes it. Values are
// sent as text, so most types accept each other's values. Only types of different categories are reported, and
// never string, enum or user-defined types.
func differs(source, target string, from, to topology.Table) []string {
	if to.Missing {
		return []string{fmt.Sprintf("%s has no table %s", target, to.TableName)}
	}
	var out []string
	for _, c := range from.Columns {
		here, ok := to.Column(c.Name)
		switch {
		case !ok:
			out = append(out, fmt.Sprintf("table %s on %s has no column %s", to.TableName, target, c.Name))
		case here.Category != c.Category && !strings.ContainsAny(here.Category+c.Category, "SUE"):
			out = append(out, fmt.Sprintf("column %s of table %s is of type %s on %s and of type %s on %s",
				c.Name, to.TableName, here.Type, target, c.Type, source))
		}
	}
	return out
}
