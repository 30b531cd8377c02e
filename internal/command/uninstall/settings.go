package uninstall

import (
	"context"

	"healer/internal/data/server/access"
)

const standbyNames = "synchronous_standby_names"

// settings are those that agents have written into a server's postgresql.auto.conf.
func (m *observed) settings(ctx context.Context, node string) (found []thing, _ error) {
	waits, err := access.SetsStandbyNames(ctx, m.Servers[node])
	if err != nil {
		return nil, err
	}
	if waits {
		found = append(found, thing{Node: node, Kind: kindSetting, Name: standbyNames, Why: "commits wait for no other node any more"})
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
