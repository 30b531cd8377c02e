package unblock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// Concession is a row that the gap wrote and that has to be deleted or replaced on the survivors that have it, because it stops
// their apply workers from applying a different row from the laggard.
type Concession struct {
	Table   topology.TableName
	Columns []string
	Key     keyset.Key
	// Write is the lost node's write. If Wins is set, the row has won and will be restored. Otherwise it lost to the row with
	// the stamp To.
	Write, To keyset.Stamp
	Wins      bool
	// Update is set if the lost node updated the row. The laggard's version then replaces it.
	Update bool
}

// String returns the row's table and key.
func (c Concession) String() string { return fmt.Sprintf("%s%q", c.Table, []string(c.Key)) }

// Concede deletes a row that the gap wrote, on the survivors that have it, or replaces it with the laggard's version, under a
// replication origin that the mesh does not forward. If a survivor has a version other than the gap's, it changes nothing and
// returns false, because that version may exist nowhere else. A losing row that other rows reference is kept, and an error is
// returned.
//
// If the row will be restored, the deletion gets the commit timestamp of the lost node's write. So the deletion in the
// source's WAL never wins against the row, however often the recovery is interrupted.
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
		return false, cmp.Or(err, c.stillWritten(t))
	}
	var holders []int
	for i, name := range t.Names {
		if have := s.Dated[i]; name != laggard && have.Present {
			holders = append(holders, i)
			if have.Write() != c.Write {
				return false, nil
			}
		}
	}
	if len(holders) == 0 {
		return true, nil
	}
	m := &bykey.Decision{Suspect: s, Verdict: c.verdict(s, slices.Index(t.Names, laggard)), Returns: c.Wins}
	if err := v.Remove(ctx, t, []*bykey.Decision{m}, holders...); err != nil || m.Written < len(holders) {
		return false, cmp.Or(err, m.Refused(), c.stillWritten(t))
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

func (c Concession) stillWritten(t *bykey.Compared) error {
	return codes.New("unsettled").Transient().Errorf("cannot resolve a conflict over row %s yet, "+
		"because the row is still being changed on at least one of these nodes: %s", c, strings.Join(t.Names, ", "))
}
