package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"time"

	"healer/api"
	"healer/config"
	"healer/events"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/compare/verification"
	"healer/internal/data/repair/repairs"
	"healer/topology"
)

// comparer compares rows between the nodes in the background, while no node is lost.
type comparer struct {
	*env
	dir      *dataDir
	repairs  *repairs.Gate
	reporter *reporter
	// verifier continuously compares the rows that are written, and whole compares entire tables. ledger lists the rows that
	// differ. Each is nil if the configuration does not need it.
	verifier *verification.Verifier
	whole    *verification.Whole
	ledger   *verification.Ledger
	// conflicts are counted by the verifier.
	conflicts conflictCounts
	watches   watches
}

// open creates the watches, and the comparisons that the configuration file enables.
func (c *comparer) open(o *observer, acts func() bool) {
	c.openWatches(o)
	v := c.cfg.Verification
	if c.witness || v.Mode != config.VerifyContinuously && v.Every == 0 {
		return
	}
	log := c.log.With("component", "verification")
	mesh := c.comparedMesh(o)
	writes := verification.Options{
		Node: c.node, Slot: c.heldSlot(), Mesh: mesh, Log: log, Repair: v.Repair == config.RepairRows, Interval: v.Interval, RowsPerSecond: v.MaxRowsPerSecond,
	}
	writes.Restore = writes.Repair && c.cfg.Recovery.Conflicts == config.LastUpdateWins // with other policies an older write may win
	writes.Save = openStateFile(c, "verification.json", &writes.Saved)
	c.ledger = verification.NewLedger(writes.Saved.Differing,
		func(d verification.Difference) { c.reportDivergence(events.DivergenceFound, d) },
		func(d verification.Difference) { c.reportDivergence(events.DivergenceRepaired, d) })
	c.ledger.Clean = c.tableEqual
	whole := verification.WholeOptions{
		Cluster: c.cfg.Cluster, Mesh: mesh, Mine: acts, Every: v.Every, Open: v.Window.Open, Look: 6 * v.Interval,
		Repair: writes.Repair, Rechecked: v.Mode == config.VerifyContinuously,
		Ledger: c.ledger, Log: log,
	}
	whole.Save = openStateFile(c, "compared.json", &whole.Saved)
	c.whole = verification.NewWhole(whole)
	if v.Mode == config.VerifyContinuously {
		writes.Ledger, writes.Owe, writes.Compared = c.ledger, c.scheduleFullCheck, c.checkCompared
		writes.Conflicts = func(counts map[topology.TableName]int64) { c.conflicts.add(counts, time.Now()) }
		c.verifier = verification.New(writes)
	}
}

// openStateFile reads a file of the data directory into saved, and returns a function that writes the file. Errors are only
// logged, because the comparisons also work without their saved state.
func openStateFile[T any](c *comparer, name string, saved *T) func(T) {
	path := c.dir.file(name)
	if err := readJSON(path, saved); err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.log.Warn("cannot read the saved progress of the row comparison; starting without it", "error", err)
	}
	return func(now T) {
		if err := writeJSON(path, now); err != nil {
			c.log.Warn("cannot save the progress of the row comparison", "error", err)
		}
	}
}

// unverified returns the LSN from which the WAL of the agent's node has still to be compared; 0 if the continuous comparison is
// off.
func (c *comparer) unverified() topology.LSN {
	if c.verifier == nil {
		return 0
	}
	return c.verifier.Place()
}

// keyShown is the maximum length of a row's key in events.
const keyShown = 256

func (c *comparer) reportDivergence(kind events.Kind, d verification.Difference) {
	if kind == events.DivergenceFound && d.Mended && d.Cause != verification.NotSent && c.cfg.Profile == config.HandsOff {
		return // a critical event would page somebody for an ordinary conflict
	}
	data := events.Divergence{
		Table: d.Table.String(), Schema: d.Table.Schema, Name: d.Table.Name, Key: keyText(d.Row), Since: d.Since, Equal: d.Equal, Cause: d.Cause, Undecided: d.Undecided,
		KeyColumns: slices.Clone(d.Columns), KeyValues: slices.Clone(d.Key), Versions: []events.RowVersion{},
	}
	for _, v := range d.Versions {
		data.Versions = append(data.Versions, events.RowVersion{Node: v.Node, Missing: !v.Present, Author: v.Author, At: v.At})
	}
	if kind == events.DivergenceFound && !d.Mended {
		c.log.Warn("a row differs between nodes",
			"table", data.Table, "key", data.Key, "likely_cause", cmp.Or(d.Cause, "unknown"), "remedy", "healer verify --repair --dry-run")
	}
	c.reporter.report(events.Fact{
		Cluster: c.cfg.Cluster, Kind: kind, Node: c.node, Detail: []string{data.Table, d.Key.ID(), d.Since.Format(time.RFC3339Nano)},
	}, data)
}

func keyText(r verification.Row) string {
	parts := make([]string, len(r.Key))
	for i, v := range r.Key {
		parts[i] = v
		if i < len(r.Columns) { // otherwise the table has no key, and v is the whole row
			parts[i] = r.Columns[i] + "=" + v
		}
	}
	text := strings.ToValidUTF8(strings.Join(parts, ", "), "")
	if len(text) > keyShown {
		text = strings.ToValidUTF8(text[:keyShown], "") + "..."
	}
	return text
}

// followDivergence updates the list of differing rows with the differences that other agents have found or repaired.
func (c *comparer) followDivergence(e events.Event) {
	kind := e.Kind()
	if c.ledger == nil || kind != events.DivergenceFound && kind != events.DivergenceRepaired {
		return
	}
	var d events.Divergence
	if json.Unmarshal(e.Data, &d) != nil {
		return
	}
	row := verification.Row{Table: topology.TableName{Schema: d.Schema, Name: d.Name}, Columns: d.KeyColumns, Key: d.KeyValues}
	if kind == events.DivergenceRepaired {
		if d.Equal.IsZero() {
			d.Equal = e.Time // agents of earlier versions do not set it
		}
		c.ledger.Unlearn(row, d.Equal)
		return
	}
	found := verification.Difference{Row: row, Since: d.Since, Cause: d.Cause, Undecided: d.Undecided}
	for _, v := range d.Versions {
		found.Versions = append(found.Versions, bykey.RowVersion{Node: v.Node, Present: !v.Missing, Author: v.Author, At: v.At})
	}
	if !c.ledger.Learn(found) {
		c.whole.Owe(row.Table, verification.ManyDiffer)
	}
}

// listed is the maximum number of differing rows in the status.
const listed = 20

// verificationOf returns the status of the comparisons; nil if they are off.
func (c *comparer) verificationOf() *api.Verification {
	if c.ledger == nil {
		return nil
	}
	out := &api.Verification{Node: c.node, Whole: c.whole.Oldest(), Tables: map[string]int{}, Rows: []api.DifferingRow{}, Owed: []api.LeftTable{}, Left: []api.LeftTable{}}
	out.Failing, out.Conflicts = c.whole.Failing(), c.conflicts.shown(c.node, time.Now())
	if c.verifier != nil {
		s := c.verifier.State()
		out.Until, out.Obstacle, out.Pending, out.Compared = s.Until, s.Obstacle, s.Pending, s.Compared
		out.Behind = cmp.Or(c.verifier.Behind(), c.whole.Behind())
		for t, why := range s.Left {
			out.Left = append(out.Left, api.LeftTable{Table: t.String(), Why: why})
		}
		slices.SortFunc(out.Left, func(a, b api.LeftTable) int { return strings.Compare(a.Table, b.Table) })
	}
	for _, o := range c.whole.Owed() {
		out.Owed = append(out.Owed, api.LeftTable{Table: o.Table.String(), Why: o.Why})
	}
	rows, more := c.ledger.Rows()
	out.Differing, out.More = len(rows), more
	for _, d := range rows {
		out.Tables[d.Table.String()]++
		if len(out.Rows) == listed {
			continue
		}
		row := api.DifferingRow{Table: d.Table.String(), Key: keyText(d.Row), Since: d.Since, Cause: d.Cause, Undecided: d.Undecided}
		for _, v := range d.Versions {
			if !v.Present {
				row.MissingOn = append(row.MissingOn, v.Node)
			}
		}
		out.Rows = append(out.Rows, row)
	}
	return out
}

// retryRepairs schedules the differing rows for another comparison soon, because their repair may now be allowed.
func (c *comparer) retryRepairs() {
	if c.verifier != nil {
		c.verifier.Retry()
	}
	if c.whole != nil {
		c.whole.Retry()
	}
}

// tableEqual removes the held repairs and the repair approvals of a table in which no row differs any more.
func (c *comparer) tableEqual(table topology.TableName, whole bool) {
	if err := c.repairs.TableEqual(table, whole); err != nil {
		c.log.Warn("cannot clear a repair that is on hold and no longer needed", "table", table, "error", err)
	}
}

// start starts the comparisons that are switched on.
func (c *comparer) start(ctx context.Context) {
	c.startWatches(ctx)
	if c.verifier != nil {
		c.background.Go(func() { c.verifier.Run(ctx) })
	}
	if c.whole != nil {
		c.background.Go(func() { c.whole.Run(ctx) })
	}
}
