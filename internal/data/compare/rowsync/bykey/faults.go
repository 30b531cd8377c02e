package bykey

import (
	"fmt"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/data/compare/conflict"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// namedKeys is how many keys a Fault names.
const namedKeys = 20

func diverged(stuck []*Suspect) error {
	fault := codes.New("diverged").
		Remedy("make the named rows equal by hand, on each node without replicating the change "+
			"(docs/operating/troubleshooting.md#changing-a-row-on-one-node), then run the recovery again").
		Errorf("%d rows differ between the survivors: %s", len(stuck), list(stuck))
	if i := slices.IndexFunc(stuck, func(s *Suspect) bool { return s.problem != nil }); i >= 0 {
		fault.Err = fmt.Errorf("%w; a repair failed: %w", fault.Err, stuck[i].problem)
		fault.Hint = "correct that, then run the recovery again" // the problem says how, or names the constraint
	}
	return fault
}

// hiddenRows is the fault for rows that a damaged index hides; nil if there are none.
func hiddenRows(stuck []*Suspect) *topology.Fault {
	rows := slices.DeleteFunc(slices.Clone(stuck), func(s *Suspect) bool { return s.hidden() == nil })
	if len(rows) == 0 {
		return nil
	}
	fault := *rows[0].hidden()
	fault.Err, fault.Hint = fmt.Errorf("%w; %d rows were therefore not repaired: %s", fault.Err, len(rows), list(rows)), fault.Hint+"; then run the recovery again"
	return &fault
}

func unsettled(suspects []*Suspect) error {
	return codes.New("unsettled").Transient().Remedy("try again under a lighter write load").
		Errorf("%d rows cannot be compared, because they keep being changed: %s", len(suspects), list(suspects))
}

func list(rows []*Suspect) string {
	rows = slices.Clone(rows)
	name := func(s *Suspect) string {
		if s.Table.Whole {
			return s.Table.Name.String() + s.wholeName()
		}
		parts := make([]string, len(s.Key))
		for i, v := range s.Key {
			parts[i] = s.Table.On[0].Key[i].Name + "=" + v
		}
		return s.Table.Name.String() + "(" + strings.Join(parts, ", ") + ")"
	}
	names := make([]string, len(rows))
	for i, s := range rows {
		names[i] = name(s)
	}
	slices.Sort(names)
	if len(names) > namedKeys {
		names = append(names[:namedKeys], "...")
	}
	return strings.Join(names, "; ")
}

// RowsUndecided is the fault code for rows that differ with no evidence of which version wins.
const RowsUndecided = "rows_undecided"

// undecidedShown is the number of rows whose versions that fault describes.
const undecidedShown = 3

func (s *Suspect) undecided() bool { return s.verdict.Reason.Undecided() }

func (v *Verifier) undecided() error {
	all := slices.DeleteFunc(slices.Clone(v.stuck), func(s *Suspect) bool { return !s.undecided() })
	var said []string
	for _, s := range all[:min(len(all), undecidedShown)] {
		said = append(said, list([]*Suspect{s})+": "+Describe(s.verdict.Reason, s.found))
	}
	var nodes []string
	for _, s := range v.Survivors {
		nodes = append(nodes, s.Node)
		if s.history.Problem() != nil {
			said = append(said, fmt.Sprintf("the WAL of %s could not be read: %v", s.Node, s.history.Problem()))
		}
	}
	var tables []string
	for _, s := range all {
		tables = append(tables, s.Table.Name.String())
	}
	fault := Undecided(len(all), said, Scope(nodes, tables))
	if i := slices.IndexFunc(all, func(s *Suspect) bool { return s.verdict.Reason == conflict.SharedSequence }); i >= 0 {
		fault.Err = fmt.Errorf("%w; %s: %w", fault.Err, list(all[i:i+1]), all[i].problem)
		HintAtRenumbering(fault)
	}
	return fault
}

// HintAtRenumbering adds the remedy for conflict.SharedSequence to the fault for undecided rows.
func HintAtRenumbering(fault *topology.Fault) {
	fault.Hint = "rows with a shared number are different rows; " + conflict.Renumber + ". For any others, " + fault.Hint
}

// Scope returns the flags that restrict healer verify to some nodes and tables. A name that would need quotes
// is left for the operator to fill in.
func Scope(nodes, tables []string) string {
	list := strings.Join(slices.Compact(slices.Sorted(slices.Values(tables))), ",")
	if strings.Trim(list, "abcdefghijklmnopqrstuvwxyz0123456789_.,") != "" {
		list = "TABLES"
	}
	return "--between " + strings.Join(nodes, ",") + " --tables " + list
}

// Undecided returns the fault for the given number of undecided rows, with examples. flags are the flags that make healer
// verify compare the same nodes.
func Undecided(rows int, examples []string, flags string) *topology.Fault {
	return codes.New(RowsUndecided).
		Remedyf("look at these rows on each node, and choose the node whose versions are right; preview the repair "+
			"with healer verify --config FILE --repair %s --prefer NODE --dry-run, then run that without --dry-run",
			flags).
		Errorf("%d rows differ and were left alone, because nothing shows which version is right: %s",
			rows, strings.Join(examples, "; "))
}

// Describe says why a row is undecided, and what each node has of it. Versions with the same letter are equal.
func Describe(why conflict.Reason, versions []RowVersion) string {
	var digests, said []string
	for _, v := range versions {
		if !v.Present {
			said = append(said, v.Node+" lacks it")
			continue
		}
		if !slices.Contains(digests, v.Digest) {
			digests = append(digests, v.Digest)
		}
		written := "written at an unknown time"
		if w := v.version().Write(); w.At != keyset.Unknown {
			written = "written by " + db.Written(w)
		}
		said = append(said, fmt.Sprintf("%s has version %c, %s", v.Node, 'A'+slices.Index(digests, v.Digest), written))
	}
	return strings.Join(said, ", ") + " (" + string(why) + ")"
}
