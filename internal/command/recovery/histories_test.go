package recovery_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"healer/internal/lab/localpg"
)

// A meeting is a kind of change, and what it finds on the laggard.
type meeting struct{ change, finds string }

const (
	noRow    = "no row"
	olderRow = "an older row"
	newerRow = "a newer row"
	// Spock's worker does not see the timestamp that it has kept for a row until it has committed.
	addedRow = "a newer row to whose sums its transaction has already added"
)

// difference is a meeting at which a replay is meant to differ from the apply worker of some engines.
type difference struct {
	meeting
	engines        []string
	worker, replay string
}

// intended returns the table that docs/reference/engines.md shows. Histories avoid these meetings.
func intended() []difference {
	native, spock := []string{localpg.Native}, []string{localpg.Spock}
	all := []string{localpg.Native, localpg.Pglogical, localpg.Spock}
	return []difference{
		{meeting{"INSERT", olderRow}, native, "stops", "replaces the row"},
		{meeting{"INSERT", newerRow}, native, "stops", "keeps the row"},
		{meeting{"UPDATE", newerRow}, native, "replaces the row", "keeps the row"},
		{meeting{"UPDATE", noRow}, spock, "stops", "skips the change, and compares the row"},
		{meeting{"UPDATE", addedRow}, spock, "replaces the other columns", "keeps them"},
		{meeting{"DELETE", newerRow}, all, "deletes the row, except with Spock 6", "keeps the row"},
	}
}

// history is a table, and what the origin and the laggard write to it at the same time.
type history struct {
	*rand.Rand
	engine, table string
	// columns are those beside the key.
	columns []column
	// compound is set if the key has a second column.
	compound bool
	// onOrigin and onLaggard have the ids of the rows, as the gap's next change finds them.
	onOrigin, onLaggard map[int]bool
	// rivalAt is the turn in which the laggard has written a row that no change has replaced yet.
	rivalAt map[int]int
	// changed has the ids that the origin has written in this turn.
	changed map[int]bool
	// gap and rivals have the origin's and the laggard's statements of each turn.
	gap, rivals [turns][]string
	values      int
}

const (
	turns = 12
	// ids are contended, and the first seeded of them exist at the start.
	ids, seeded = 6, 4
)

// column is one that a table may have.
type column struct {
	name, definition string
	// value makes an expression from a number that no other write has; it is empty if the column cannot be set.
	value string
	sum   bool
}

func possibleColumns() []column {
	return []column{
		{name: "note", definition: "text", value: "nullif('note %[1]d', 'note 7')"},
		{name: "at", definition: "timestamptz", value: "to_timestamp(%d)"},
		{name: "mail", definition: "text UNIQUE", value: "'%d@example.com'"},
		{name: "body", definition: "text", value: "(SELECT string_agg(md5(%d || '.' || i), '') FROM generate_series(1, 150) i)"},
		{name: "coins", definition: "int NOT NULL", value: "%d", sum: true},
		{name: "cash", definition: "numeric NOT NULL", value: "%d.25", sum: true},
		{name: "twice", definition: "int GENERATED ALWAYS AS (coins * 2) STORED"},
	}
}

func newHistory(engine string, seed uint64) *history {
	h := &history{
		Rand: rand.New(rand.NewPCG(seed, 0)), engine: engine, table: fmt.Sprint("seed_", seed), //nolint:gosec // repeatable
		onOrigin: map[int]bool{}, onLaggard: map[int]bool{}, rivalAt: map[int]int{},
	}
	h.compound = h.IntN(3) == 0
	h.columns = slices.DeleteFunc(possibleColumns(), func(c column) bool { return c.name != "coins" && h.IntN(3) == 0 })
	for id := 1; id <= ids; id++ {
		h.onOrigin[id], h.onLaggard[id] = id <= seeded, id <= seeded
		h.addRival(id)
	}
	for turn := range turns {
		h.changed = map[int]bool{}
		for range 1 + h.IntN(4) {
			h.addChange(turn, 1+h.IntN(ids))
		}
	}
	return h
}

func (h *history) create() string {
	definitions, key := []string{"id int", "part text DEFAULT 'p'"}, "id"
	sums := ""
	for _, c := range h.columns {
		definitions = append(definitions, c.name+" "+c.definition)
		if c.sum && h.engine == localpg.Spock {
			sums += fmt.Sprintf("ALTER TABLE %s ALTER %s SET (log_old_value = true, delta_apply_function = spock.delta_apply);",
				h.table, c.name)
		}
	}
	if h.compound {
		key = "part, id"
	}
	return fmt.Sprintf("CREATE TABLE %s (%s, PRIMARY KEY (%s)); %s", h.table, strings.Join(definitions, ", "), key, sums)
}

func (h *history) seed() string {
	var rows []string
	for id := 1; id <= seeded; id++ {
		rows = append(rows, h.upsert(id))
	}
	return strings.Join(rows, "; ")
}

// addRival may have the laggard write a row once.
func (h *history) addRival(id int) {
	turn := h.IntN(turns)
	switch h.IntN(6) {
	case 0, 1:
	case 2:
		h.rivals[turn] = append(h.rivals[turn], h.delete(id))
		h.onLaggard[id] = false
	default:
		h.rivals[turn] = append(h.rivals[turn], h.upsert(id))
		h.onLaggard[id], h.rivalAt[id] = true, turn
	}
}

// addChange has the origin write a row, unless the engine's worker is meant to differ at that.
func (h *history) addChange(turn, id int) {
	rivalAt, contended := h.rivalAt[id]
	m := meeting{"UPDATE", olderRow}
	switch {
	case !h.onLaggard[id]:
		m.finds = noRow
	case contended && rivalAt >= turn: // in a turn, the origin writes first
		m.finds = newerRow
	}
	sql, dice := h.upsert(id), h.IntN(8)
	switch {
	case !h.onOrigin[id]:
		m.change = "INSERT"
	case dice < 2:
		m.change, sql = "DELETE", h.delete(id)
	case dice == 2 && m.finds == olderRow:
		h.gap[turn] = append(h.gap[turn], fmt.Sprintf("UPDATE %s SET id = %d WHERE id = %d", h.table, ids+h.values, id))
		h.onOrigin[id], h.onLaggard[id] = false, false
		return
	case m.finds == newerRow && h.changed[id] && h.engine == localpg.Spock:
		m.finds = addedRow
	}
	if slices.ContainsFunc(intended(), func(d difference) bool { return d.meeting == m && slices.Contains(d.engines, h.engine) }) {
		return
	}
	h.gap[turn] = append(h.gap[turn], sql)
	h.onOrigin[id], h.changed[id] = m.change != "DELETE", true
	if m.change != "UPDATE" {
		h.onLaggard[id] = h.onOrigin[id]
	}
}

// upsert inserts a row, or else sets some of its columns and adds to its sums.
func (h *history) upsert(id int) string {
	names, values, sets := []string{"id"}, []string{fmt.Sprint(id)}, []string{"part = t.part"}
	for _, c := range h.columns {
		if c.value == "" {
			continue
		}
		h.values++
		names, values = append(names, c.name), append(values, fmt.Sprintf(c.value, h.values))
		switch {
		case h.IntN(3) == 0:
		case c.sum:
			sets = append(sets, fmt.Sprintf("%s = t.%[1]s + excluded.%[1]s", c.name))
		default:
			sets = append(sets, fmt.Sprintf("%s = excluded.%[1]s", c.name))
		}
	}
	return fmt.Sprintf("INSERT INTO %s AS t (%s) VALUES (%s) ON CONFLICT ON CONSTRAINT %[1]s_pkey DO UPDATE SET %[4]s",
		h.table, strings.Join(names, ", "), strings.Join(values, ", "), strings.Join(sets, ", "))
}

func (h *history) delete(id int) string {
	return fmt.Sprintf("DELETE FROM %s WHERE id = %d", h.table, id)
}
