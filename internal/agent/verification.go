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
	"healer/internal/data/rowsync/bykey"
	"healer/internal/data/verification"
	"healer/topology"
)

// openVerification makes what compares rows while nothing is lost, as far as the cluster's file asks
// for it.
func (a *Agent) openVerification(context.Context, Options) error {
	c := a.cfg.Verification
	if a.witness || c.Mode != config.VerifyContinuously && c.Every == 0 {
		return nil
	}
	log := a.log.With("component", "verification")
	mesh := verification.Mesh{Engine: a.engine, Repairs: a.repairs, Servers: map[string]verification.Server{}, Last: a.comparable, Fresh: a.comparableNow}
	for name, s := range a.servers {
		mesh.Servers[name] = s
	}
	writes := verification.Options{
		Node: a.node, Slot: a.heldSlot(), Mesh: mesh, Log: log, Repair: c.Repair == config.RepairRows, Interval: c.Interval, RowsPerSecond: c.MaxRowsPerSecond,
	}
	writes.Save = kept(a, "verification.json", &writes.Saved)
	a.ledger = verification.NewLedger(writes.Saved.Differing,
		func(d verification.Difference) { a.reportDivergence(events.DivergenceFound, d) },
		func(d verification.Difference) { a.reportDivergence(events.DivergenceRepaired, d) })
	a.ledger.Clean = a.tableEqual
	whole := verification.WholeOptions{
		Cluster: a.cfg.Cluster, Mesh: mesh, Mine: a.acts.Load, Every: c.Every, Open: c.Window.Open, Look: 6 * c.Interval,
		Repair: writes.Repair, Rechecked: c.Mode == config.VerifyContinuously,
		Ledger: a.ledger, Log: log,
	}
	whole.Save = kept(a, "compared.json", &whole.Saved)
	a.whole = verification.NewWhole(whole)
	if c.Mode == config.VerifyContinuously {
		writes.Ledger, writes.Owe = a.ledger, a.whole.Owe
		a.verifier = verification.New(writes)
	}
	return nil
}

// heldSlot is the recovery slot that is not moved beyond what the verifier has compared.
func (a *Agent) heldSlot() string {
	return topology.RecoverySlotName(a.servers[a.node].Database(), a.node, a.peers()[0])
}

// kept reads a file of the data directory, and returns how to write it. What it has is only an aid.
func kept[T any](a *Agent, name string, saved *T) func(T) {
	path := a.dir.file(name)
	if err := readJSON(path, saved); err != nil && !errors.Is(err, fs.ErrNotExist) {
		a.log.Warn("rows are compared as if the agent were new", "error", err)
	}
	return func(now T) {
		if err := writeJSON(path, now); err != nil {
			a.log.Warn("cannot save which rows were compared", "error", err)
		}
	}
}

// unverified is the position from which on the log of the agent's node has still to be compared; 0 if
// that is off.
func (a *Agent) unverified() topology.LSN {
	if a.verifier == nil {
		return 0
	}
	return a.verifier.Place()
}

// comparable returns the last observation, and why the nodes' rows cannot be compared now.
func (a *Agent) comparable() (topology.Observation, string) {
	return a.whetherComparable(a.view.observation())
}

// comparableNow reads the mesh anew for that.
func (a *Agent) comparableNow(ctx context.Context) (topology.Observation, string) {
	return a.whetherComparable(a.observe(ctx))
}

func (a *Agent) whetherComparable(obs topology.Observation) (topology.Observation, string) {
	w := a.world(obs)
	switch {
	case len(obs.Nodes) == 0 || !w.Readable():
		return obs, "not all nodes can be read"
	case !atRest(w):
		return obs, "a node is lost, fenced off or not compared yet"
	}
	// A link that is not known would leave a node out, and the others' rows would count as equal everywhere.
	for _, to := range obs.Nodes {
		for _, from := range obs.Nodes {
			if sub, unknown := to.UnknownTo(from.Name); unknown {
				return obs, "nothing shows yet which node subscription " + sub.Name + " of " + to.Name + " reads from"
			}
		}
	}
	return obs, ""
}

// keyShown limits the text of a key in events.
const keyShown = 256

func (a *Agent) reportDivergence(kind events.Kind, d verification.Difference) {
	data := events.Divergence{
		Table: d.Table.String(), Schema: d.Table.Schema, Name: d.Table.Name, Key: keyText(d.Row), Since: d.Since, Equal: d.Equal, Cause: d.Cause, Undecided: d.Undecided,
		KeyColumns: slices.Clone(d.Columns), KeyValues: slices.Clone(d.Key), Versions: []events.RowVersion{},
	}
	for _, v := range d.Versions {
		data.Versions = append(data.Versions, events.RowVersion{Node: v.Node, Missing: !v.Present, Author: v.Author, At: v.At})
	}
	if kind == events.DivergenceFound {
		a.log.Warn("a row is not the same on all nodes", "table", data.Table, "key", data.Key, "likely_cause", cmp.Or(d.Cause, "unknown"), "remedy", "healer verify --repair --dry-run")
	}
	a.report(events.Fact{
		Cluster: a.cfg.Cluster, Kind: kind, Node: a.node, Detail: []string{data.Table, d.Key.ID(), d.Since.Format(time.RFC3339Nano)},
	}, data)
}

func keyText(r verification.Row) string {
	parts := make([]string, len(r.Key))
	for i, v := range r.Key {
		if parts[i] = v; i < len(r.Columns) { // else it is the row itself, in a table without a key
			parts[i] = r.Columns[i] + "=" + v
		}
	}
	text := strings.ToValidUTF8(strings.Join(parts, ", "), "")
	if len(text) > keyShown {
		text = strings.ToValidUTF8(text[:keyShown], "") + "..."
	}
	return text
}

// followDivergence takes what other agents have found.
func (a *Agent) followDivergence(e events.Event) {
	kind := e.Kind()
	if a.ledger == nil || kind != events.DivergenceFound && kind != events.DivergenceRepaired {
		return
	}
	var d events.Divergence
	if json.Unmarshal(e.Data, &d) != nil {
		return
	}
	row := verification.Row{Table: topology.TableName{Schema: d.Schema, Name: d.Name}, Columns: d.KeyColumns, Key: d.KeyValues}
	if kind == events.DivergenceRepaired {
		if d.Equal.IsZero() {
			d.Equal = e.Time // of an agent of an earlier version
		}
		a.ledger.Unlearn(row, d.Equal)
		return
	}
	found := verification.Difference{Row: row, Since: d.Since, Cause: d.Cause, Undecided: d.Undecided}
	for _, v := range d.Versions {
		found.Versions = append(found.Versions, bykey.RowVersion{Node: v.Node, Present: !v.Missing, Author: v.Author, At: v.At})
	}
	if !a.ledger.Learn(found) {
		a.whole.Owe(row.Table, verification.ManyDiffer)
	}
}

// listed is how many rows the status has.
const listed = 20

// verificationOf is the status of the comparison; nil if it is off.
func (a *Agent) verificationOf() *api.Verification {
	if a.ledger == nil {
		return nil
	}
	out := &api.Verification{Node: a.node, Whole: a.whole.Oldest(), Tables: map[string]int{}, Rows: []api.DifferingRow{}, Owed: []api.LeftTable{}, Left: []api.LeftTable{}}
	out.Failing = a.whole.Failing()
	if a.verifier != nil {
		s := a.verifier.State()
		out.Until, out.Obstacle, out.Pending, out.Compared = s.Until, s.Obstacle, s.Pending, s.Compared
		for t, why := range s.Left {
			out.Left = append(out.Left, api.LeftTable{Table: t.String(), Why: why})
		}
		slices.SortFunc(out.Left, func(a, b api.LeftTable) int { return strings.Compare(a.Table, b.Table) })
	}
	for _, o := range a.whole.Owed() {
		out.Owed = append(out.Owed, api.LeftTable{Table: o.Table.String(), Why: o.Why})
	}
	rows, more := a.ledger.Rows()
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
