package unblock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/keyset"
	"healer/topology"
)

// Concession is a row of the gap that is to be deleted or replaced on the survivors that
// have it, because it stops their workers from applying another row of the laggard.
type Concession struct {
	Table   topology.TableName
	Columns []string
	Key     keyset.Key
	// Write is F's write. wins means that the row has won and will be restored; otherwise
	// it lost to the row with the stamp to.
	Write, To keyset.Stamp
	Wins      bool
	// Update is set when F updated the row: then the laggard's version replaces it.
	Update bool
}

// String returns the row's table and key.
func (c Concession) String() string { return fmt.Sprintf("%s%q", c.Table, []string(c.Key)) }

// Concede deletes a row of the gap on the survivors that have it, or replaces it by the
// laggard's version, under an origin that the mesh does not forward. If a survivor has
// another version than the gap's, it changes nothing and returns false: that version may
// exist nowhere else. A row that has lost stays, with an error, if other rows reference it.
//
// If the row will be restored, the deletion has the commit timestamp of F's write. So the
// source's log shows a deletion that does not win against the row, however often the
// recovery is interrupted.
func Concede(ctx context.Context, peers []bykey.Peer, laggard string, c Concession) (done bool, err error) {
	v, err := bykey.Join(ctx, peers, keyset.New(), bykey.Policy{})
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, v.Release(ctx)) }()
	t, err := v.Open(ctx, c.Table, c.Columns)
	if err != nil {
		return false, err
	}
	s := &bykey.Suspect{Table: t, Key: c.Key, Touch: &keyset.Row{}}
	if err := v.Read(ctx, []*bykey.Suspect{s}); err != nil {
		return false, err
	}
	if still, err := v.Examine(ctx, t, []*bykey.Suspect{s}); err != nil || len(still) == 0 {
		return false, cmp.Or(err, c.unsettled(t))
	}
	var holders []int
	for i, name := range t.Names {
		if have := s.Dated[i]; name != laggard && have.Present {
			if holders = append(holders, i); have.Write() != c.Write {
				return false, nil
			}
		}
	}
	if len(holders) == 0 {
		return true, nil
	}
	m := &bykey.Ruling{Suspect: s, Verdict: c.verdict(s, slices.Index(t.Names, laggard)), Returns: c.Wins}
	if err := v.Remove(ctx, t, []*bykey.Ruling{m}, holders...); err != nil || m.Written < len(holders) {
		return false, cmp.Or(err, m.Refused(), c.unsettled(t))
	}
	return true, nil
}

// verdict returns what replaces the row; at is the laggard's index.
func (c Concession) verdict(s *bykey.Suspect, at int) conflict.Verdict {
	switch {
	case c.Wins:
		return conflict.Verdict{Winner: -1, By: c.Write}
	case !c.Update || at < 0 || !s.Versions[at].Present:
		return conflict.Verdict{Winner: -1, By: c.To}
	}
	return conflict.Verdict{Winner: at, By: s.Dated[at].Write()}
}

func (c Concession) unsettled(t *bykey.Compared) error {
	return topology.Faultf(topology.Transient, "unsettled", "row %s is being written: %s", c, strings.Join(t.Names, ", "))
}
