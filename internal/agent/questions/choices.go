package questions

import (
	"fmt"
	"slices"

	"healer/api"
	"healer/events"
	"healer/topology"
)

// Choice is a set of open questions about duplicates that an operator can answer together, as with healer link heal
// --keep.
type Choice struct {
	api.Choice
	// Tables corresponds to the --table flag of that command.
	Tables []topology.TableName
}

// Choices are the open choices. There is one for each table with questions. If a question has stopped a link, there is
// also one that covers all tables, because the server's record of why the subscription has stopped does not name the
// table.
type Choices struct {
	ofTable map[topology.TableName]*Choice
	ofLinks *Choice
}

// ChoicesIn returns the open choices. The id of each is a hash of its questions, so an answer can never apply to
// questions that the operator has not seen.
func ChoicesIn(obs topology.Observation) Choices {
	all := Choices{ofTable: map[topology.TableName]*Choice{}}
	whole := &Choice{}
	for _, d := range AskedIn(obs) {
		if all.ofTable[d.Table] == nil {
			all.ofTable[d.Table] = &Choice{
				Choice: api.Choice{Table: d.Table.String()}, Tables: []topology.TableName{d.Table},
			}
		}
		all.ofTable[d.Table].add(d.ID(), d.Nodes[:]...)
		whole.add(d.ID(), d.Nodes[:]...)
	}
	for _, n := range obs.Nodes {
		for _, sub := range n.Subscriptions {
			if sub.Undecided() && sub.Provider != "" {
				whole.add(fmt.Sprint(n.Name, " ", sub.Name, " ", sub.Asked), sub.Provider, n.Name)
				all.ofLinks = whole
			}
		}
	}
	return all
}

func (c *Choice) add(question string, nodes ...string) {
	c.ID = events.Hash(c.ID, question)
	c.Questions++
	c.Nodes = slices.Compact(slices.Sorted(slices.Values(append(c.Nodes, nodes...))))
}

// Named returns the open choice with that id, or nil.
func (all Choices) Named(id string) *Choice {
	for _, c := range all.ofTable {
		if c.ID == id {
			return c
		}
	}
	if all.ofLinks != nil && all.ofLinks.ID == id {
		return all.ofLinks
	}
	return nil
}
