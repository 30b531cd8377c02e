package journal

import (
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"

	"healer/internal/concurrent/parallel"
	"healer/postgres"
	"healer/topology"
)

// SubscriberSQL makes the table that a subscriber outside the mesh needs, if it reads a publication with the journal. Its apply worker
// stops at a change to a table that it lacks, and PostgreSQL cannot leave a table out of FOR ALL TABLES. The table stays empty.
const SubscriberSQL = "CREATE SCHEMA IF NOT EXISTS healer_ddl; CREATE TABLE IF NOT EXISTS healer_ddl.journal (id uuid PRIMARY KEY, record jsonb)"

// Readers says who outside the mesh gets a node's records.
type Readers struct {
	// Publications are those, other than the mesh's and Healer's, that have the journal or will have it once it is published.
	Publications []string
	// Exposed are the slots that read the journal, or may: a slot does not say what it reads until its reader connects.
	Exposed []string
	// known has the publications that each slot was last seen to read, by NODE/SLOT. A slot of the mesh has none.
	known map[string][]string
}

// readersSQL selects the publications with the journal, and the command of each slot's reader. Healer's own slots, whose names begin
// with healer_ or spock_, are left out by name: the observation lacks a new one, and does not know those of a node that is being added.
const readersSQL = `SELECT jsonb_build_object(
	'publications', ARRAY(SELECT pubname FROM pg_publication p WHERE (pubinsert OR pubdelete) AND pubname NOT IN ('healer', 'healer_inserts') AND (puballtables
		OR EXISTS (SELECT FROM pg_publication_rel JOIN pg_class c ON c.oid = prrelid WHERE prpubid = p.oid AND relnamespace = to_regnamespace('healer_ddl'))
		OR EXISTS (SELECT FROM pg_publication_namespace WHERE pnpubid = p.oid AND pnnspid = to_regnamespace('healer_ddl'))) ORDER BY 1),
	'commands', (SELECT jsonb_object_agg(slot_name, coalesce(query, '')) FROM pg_replication_slots LEFT JOIN pg_stat_activity ON pid = active_pid
		WHERE plugin = 'pgoutput' AND database = current_database() AND NOT temporary AND wal_status IS DISTINCT FROM 'lost'
			AND slot_name !~ '^(healer_|spock_|pg_\d+_sync_)'))`

// ReadReaders finds the outside readers of a node. Of the settings it takes the mesh's publications, and what is known of the slots.
func ReadReaders(ctx context.Context, server *postgres.Server, n topology.NodeState, s Settings) (Readers, error) {
	var found struct {
		Publications []string
		Commands     map[string]string
	}
	if err := server.JSON(ctx, &found, readersSQL); err != nil {
		return Readers{}, err
	}
	ofMesh := func(publication string) bool { return slices.Contains(s.Publications, publication) }
	r := Readers{Publications: slices.DeleteFunc(found.Publications, ofMesh), known: map[string][]string{}}
	hasJournal := func(p string) bool { return ofMesh(p) || p == "healer" || slices.Contains(r.Publications, p) }
	for _, slot := range slices.Sorted(maps.Keys(found.Commands)) {
		reads, known := s.Readers[n.Name+"/"+slot]
		if slices.ContainsFunc(n.Slots, func(o topology.Slot) bool { return o.Name == slot && o.Kind != topology.SlotForeign }) {
			reads, known = []string{}, true
		} else if named := publicationsOf(found.Commands[slot]); named != nil {
			reads, known = named, true
		}
		if known {
			r.known[n.Name+"/"+slot] = reads
		}
		if !known || slices.ContainsFunc(reads, hasJournal) {
			r.Exposed = append(r.Exposed, slot)
		}
	}
	return r, nil
}

var (
	publicationsOption = regexp.MustCompile(`publication_names"? '((?:[^']|'')*)'\s*[,)]`)
	identifier         = regexp.MustCompile(`"((?:[^"]|"")*)"|[^\s,"]+`)
)

// publicationsOf returns the publications that a START_REPLICATION command names; nil if it names none, or is cut short.
func publicationsOf(command string) (names []string) {
	option := publicationsOption.FindStringSubmatch(command)
	if option == nil {
		return nil
	}
	for _, name := range identifier.FindAllString(strings.ReplaceAll(option[1], "''", "'"), -1) {
		names = append(names, unquoted(name))
	}
	return names
}

// withReaders returns the wanted settings with Readers and Withheld filled in. What was known of an unreachable node stays.
func (m Mesh) withReaders(ctx context.Context, nodes []topology.NodeState, states []State) (Settings, error) {
	want, before := m.Settings, m.Settings
	want.Readers, before.Readers = map[string][]string{}, map[string][]string{}
	for _, s := range states {
		maps.Copy(before.Readers, s.Settings.Readers)
		before.Withheld = append(before.Withheld, s.Settings.Withheld...)
	}
	found := make([]Readers, len(nodes))
	err := parallel.Each(nodes, func(i int, n topology.NodeState) (err error) {
		found[i], err = ReadReaders(ctx, m.Servers[n.Name], n, before)
		return err
	})
	seen := func(slot string) bool {
		has := func(n topology.NodeState) bool { return strings.HasPrefix(slot, n.Name+"/") }
		return slices.ContainsFunc(nodes, has) || !slices.ContainsFunc(m.Nodes, has)
	}
	maps.Copy(want.Readers, before.Readers)
	maps.DeleteFunc(want.Readers, func(slot string, _ []string) bool { return seen(slot) })
	exposed := slices.DeleteFunc(before.Withheld, seen)
	for i, r := range found {
		maps.Copy(want.Readers, r.known)
		for _, slot := range r.Exposed {
			exposed = append(exposed, nodes[i].Name+"/"+slot)
		}
	}
	exposed = slices.DeleteFunc(exposed, func(slot string) bool { return slices.Contains(m.Prepared, slot[strings.LastIndex(slot, "/")+1:]) })
	want.Withheld = slices.Compact(slices.Sorted(slices.Values(exposed)))
	return want, err
}
