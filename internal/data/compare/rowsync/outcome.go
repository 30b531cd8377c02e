package rowsync

import (
	"context"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/mesh"
	"healer/topology"
)

// Outcome is the result of a comparison by Run: how many rows were compared and repaired, and which still differ.
type Outcome struct {
	// Rows is how many were compared, Repaired how many of them differed and were made equal.
	Rows, Repaired int64
	// Differing are rows that still differ although the winning version is known. Undecided are rows that differ and have no
	// known winner. Unsettled rows were written too often to be compared, so nothing shows that they differ.
	Differing, Undecided, Unsettled Found
	// Skipped are the tables that were not compared, or not completely.
	Skipped []Skipped
	// Conflicts has an entry for each row on each node that was repaired or still differs. It is set only for Touched and Gap.
	Conflicts topology.ConflictLog
	// Report has the details for each table, in the form that healer verify prints.
	Report Report

	// fault is the fault that bykey.VerifyTouched has reported, if any.
	fault error
}

// Found counts rows of one kind. Listed holds only the first ones of each table.
type Found struct {
	Count  int64
	Listed []Difference
}

// Skipped is a table that was not compared.
type Skipped struct {
	Table topology.TableName
	Kind  SkipKind
	Why   string
}

// SkipKind is why a table was not compared.
type SkipKind int

// The reasons.
const (
	// SkippedFailed: the table could not be read or compared, and waiting will not help.
	SkippedFailed SkipKind = iota
	// SkippedCopying: a node has not finished its initial copy.
	SkippedCopying
	// SkippedPartial: only a part of it is replicated, so its rows may differ on purpose.
	SkippedPartial
)

// explain changes the reason to SkippedCopying if the table failed only because its initial copy is still running.
func (s *Skipped) explain(ctx context.Context, g *mesh.Group) error {
	why, err := g.Copying(ctx, s.Table)
	if why != "" {
		s.Kind, s.Why = SkippedCopying, why
	}
	return err
}

func outcomeOf(report Report) Outcome {
	res := Outcome{
		Rows: report.Rows, Repaired: report.Repaired, Report: report,
		Differing: Found{Count: report.Differing - report.Repaired - report.Undecided},
		Undecided: Found{Count: report.Undecided}, Unsettled: Found{Count: report.Unsettled},
	}
	for _, d := range report.Differences {
		switch state := bykey.RowState(d.State); {
		case state == bykey.RowRepaired:
		case state == bykey.RowUnsettled:
			res.Unsettled.Listed = append(res.Unsettled.Listed, d)
		case d.Reason.Undecided():
			res.Undecided.Listed = append(res.Undecided.Listed, d)
		default:
			res.Differing.Listed = append(res.Differing.Listed, d)
		}
	}
	return res
}

// Joined returns the outcome of two comparisons of different tables on the same nodes.
func Joined(a, b Outcome) Outcome {
	report := newReport(Options{Cluster: a.Report.Cluster, Repair: a.Report.Repair}, a.Report.Nodes, a.Report.Started)
	report.Tables = slices.Concat(a.Report.Tables, b.Report.Tables)
	report.Differences = slices.Concat(a.Report.Differences, b.Report.Differences)
	report.end(nil)
	res := outcomeOf(report)
	res.Skipped = slices.Concat(a.Skipped, b.Skipped)
	return res
}

// Diverged reports whether any rows are known to differ still, including undecided ones.
func (r Outcome) Diverged() bool { return r.Differing.Count+r.Undecided.Count > 0 }

// Err returns nil if all rows in the scope are now equal, ignoring tables that may differ on purpose. Otherwise it returns a
// Fault, which is transient if another attempt may succeed.
func (r Outcome) Err() error {
	skipped := func(kind SkipKind) int {
		return slices.IndexFunc(r.Skipped, func(s Skipped) bool { return s.Kind == kind })
	}
	switch failed, copying := skipped(SkippedFailed), skipped(SkippedCopying); {
	case r.fault != nil:
		return r.fault
	case r.Undecided.Count > 0:
		return r.Report.UndecidedRows("")
	case r.Differing.Count > 0:
		return codes.New("rows_differ").Remedy("healer verify --repair --dry-run shows them").
			Errorf("%d rows differ: %s", r.Differing.Count, r.Differing.examples())
	case failed >= 0:
		return codes.New("rows_differ").Remedy("fix the cause, then run healer verify to compare the table again").
			Errorf("table %s could not be compared: %s", r.Skipped[failed].Table, r.Skipped[failed].Why)
	case copying >= 0:
		return Copying(r.Skipped[copying].Table, r.Skipped[copying].Why)
	case r.Unsettled.Count > 0:
		return codes.New("unsettled").Transient().Errorf("%d rows cannot be compared, because they keep being "+
			"changed: %s; compare them again when there are fewer writes", r.Unsettled.Count, r.Unsettled.examples())
	}
	return nil
}

// examples names the first rows.
func (f Found) examples() string {
	var names []string
	for _, d := range f.Listed[:min(len(f.Listed), undecidedShown)] {
		names = append(names, d.Table+"("+strings.Join(d.Key, ", ")+d.Row+")")
	}
	return strings.Join(names, "; ")
}
