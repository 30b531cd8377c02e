package uninstall

import (
	"context"
	"slices"

	"healer/internal/data/server/access"
	"healer/internal/rules/term"
)

const standbyNames = "synchronous_standby_names"

// settings are those that agents have written into a server's postgresql.auto.conf.
func (m *observed) settings(ctx context.Context, node string) (found []thing, _ error) {
	waits, err := access.SetsStandbyNames(ctx, m.Servers[node])
	if err != nil {
		return nil, err
	}
	if waits {
		found = append(found, thing{Node: node, Kind: kindSetting, Name: standbyNames, Why: "commits will no longer wait for other nodes"})
	}
	switched, err := access.Switched(ctx, m.Servers[node])
	if switched {
		found = append(found, thing{Node: node, Kind: kindSetting, Name: "default_transaction_read_only", Why: "clients can write there again"})
	}
	return found, err
}

func (m *observed) resetSetting(ctx context.Context, t thing) error {
	s := m.Servers[t.Node]
	if t.Name == standbyNames {
		return access.ResetStandbyNames(ctx, s, access.PlainReload(s))
	}
	return access.Release(ctx, s)
}

// keepOneWriter leaves all nodes but the last primary read-only. Clients that list all hosts would otherwise write on the first, whose
// sequences nobody advances any more.
func (m *observed) keepOneWriter(w *work) {
	latest := term.Latest(m.seen)
	if len(latest) != 1 || slices.Contains(w.Unread, latest[0]) {
		return
	}
	w.Removed = slices.DeleteFunc(w.Removed, func(t thing) bool {
		if t.Kind != kindSetting || t.Name == standbyNames || t.Node == latest[0] {
			return false
		}
		t.Why = latest[0] + " stays the only writable node. Advance the sequences here before you let clients write to this node"
		t.ByHand = "ALTER SYSTEM RESET " + t.Name + "; SELECT pg_reload_conf();"
		w.Left = append(w.Left, t)
		return true
	})
}
