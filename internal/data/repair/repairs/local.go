package repairs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"healer/postgres"
)

// Agents without a token accept no orders over the network, but their repairs can still be held. So anyone who can write to an
// agent's data directory may approve a repair by creating this file.

func approvalFile(dataDir, id string) string { return filepath.Join(dataDir, "approve-"+id) }

// ApproveAt approves a held repair through the agent that uses dataDir, and returns once the agent has picked up the approval.
func ApproveAt(ctx context.Context, dataDir, id string) error {
	path := approvalFile(dataDir, id)
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return err
	}
	for postgres.Pause(ctx, 50*time.Millisecond) == nil {
		if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
			return nil
		}
	}
	return errors.Join(fmt.Errorf("the approval did not take effect, because no agent has read it from %s: check that the agent with this data directory is running", dataDir), os.Remove(path))
}

// TakeApprovals turns the files that ApproveAt has created into approvals.
func (g *Gate) TakeApprovals() error {
	for _, h := range g.Held() {
		path, now := approvalFile(g.agent.DataDir, h.ID), time.Now()
		// An old file was left by a command that was killed, and was meant for an earlier hold.
		if info, err := os.Stat(path); err != nil || now.Sub(info.ModTime()) > time.Minute {
			continue
		}
		e := ApprovalOf(h, now)
		e.By = "a user on the host of " + g.agent.Name
		if _, err := g.agent.Control.Set(e, now); err != nil {
			return err
		}
		if err := os.Remove(path); err != nil {
			return err
		}
	}
	return nil
}
