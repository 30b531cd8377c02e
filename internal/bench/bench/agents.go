package bench

import (
	"context"
	"fmt"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
)

// These are the settings that healer init writes. A test of that command holds them against its file.
const (
	InitSettings = "engine: native\nprofile: hands_off\nmode: auto\nlinks: {heal: auto}\nddl_triggers: true\n"
	// InitPrimary is what --writers primary adds to them, and InitQuorum what --commit quorum adds.
	InitPrimary = "writers: primary\nroles: {follow: true}\n"
	InitQuorum  = "commit: quorum\n"
)

const (
	// settleLimit bounds the wait for agents.
	settleLimit = 5 * time.Minute
	// timerSlack is that of the packaged service.
	timerSlack = 5 * time.Millisecond
)

// AsService gives the calling thread the service's timer slack, which an agent that it starts inherits.
func AsService(string) error { return unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(timerSlack), 0, 0, 0) }

// Agents describes agents that run as the packaged service, with the file of healer init and what its flags add.
func Agents(program string, added ...string) localcluster.Options {
	return localcluster.Options{Program: program, Settings: InitSettings + strings.Join(added, ""), Enter: AsService}
}

// StartAgents starts the agents, and returns when each reports a healthy cluster with all recovery slots. With
// InitSettings it also waits for the event triggers, which they install themselves, because their role is a superuser.
func StartAgents(ctx context.Context, c *localcluster.Cluster) error {
	if err := c.StartAgents(); err != nil {
		return err
	}
	if strings.Contains(c.File().Settings, InitSettings) {
		if err := AwaitRecording(ctx, c.Mesh); err != nil {
			return fmt.Errorf("%w%s", err, c.Tails(10))
		}
	}
	return localcluster.AwaitWithin(ctx, settleLimit, c.Healthy)
}

// AwaitRecording waits until the agents have switched the triggers on.
func AwaitRecording(ctx context.Context, mesh *localpg.Mesh) error {
	return localcluster.AwaitWithin(ctx, settleLimit, func(ctx context.Context) error { return localcluster.Recording(ctx, mesh) })
}

// AgentMemory returns the most resident memory that any of the agents has had, in MiB.
func AgentMemory(c *localcluster.Cluster) (most float64, _ error) {
	for _, a := range c.Agents() {
		peak, err := PeakMemory(a.PID())
		if err != nil {
			return 0, err
		}
		most = max(most, peak)
	}
	return most, nil
}
