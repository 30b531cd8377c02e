package watch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/charmbracelet/colorprofile"
	"github.com/charmbracelet/x/term"
	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/command/cli"
	"healer/internal/command/escape"
)

const (
	// answerWithin is the time limit for the agents' answers: a host that is gone must not delay
	// the view for long.
	answerWithin = 2 * time.Second
	// history is how old the first events are, so that a running recovery is shown with its steps.
	history = time.Hour
	// retryEvents is the pause before the event stream is tried again.
	retryEvents = 2 * time.Second
)

// Command is `healer watch`. Environ is as in cli.App.
func Command(check config.DSNCheck, environ []string) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "watch [--api HOST:PORT]",
		Short: "Show a live, full-screen view of the cluster",
		Long: strings.TrimSpace(`
Show a live, full-screen view of the cluster: its nodes, how far each has applied the
others' transactions, any gap, the running plan with its steps, the slots with the WAL that
they retain, and the events of the last hour.

All agents are asked, including witnesses. The answer of the first one in the configuration
file that responds is shown, and those that do not respond are listed. Events come over
NATS. With --api everything comes from one agent, and no configuration file is needed.

Keys: q quits, tab and the arrow keys switch panels and scroll, p pauses, ? shows help.
The command needs a terminal; in scripts, use healer status and healer events tail.

Exits 0 at q or Ctrl-C, 1 when it cannot run, 64 on wrong usage.`),
		Example: "  healer watch --config healer.yaml\n  healer watch --api 10.0.0.1:8081\n  NO_COLOR=1 healer watch --config healer.yaml --interval 5s",
		Args:    cli.NoArgs,
	}
	file := cli.ConfigFlag(cmd)
	addr := cli.AgentFlags(cmd, "for everything ask")
	every := cmd.Flags().Duration("interval", time.Second, "ask the agents this often")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		from, err := sourceOf(cmd, *file, *addr, check)
		if err != nil {
			return err
		}
		if *every < 100*time.Millisecond || *every > time.Hour {
			return cli.Usage(cmd, fmt.Errorf("--interval %s: use 100ms to 1h", *every))
		}
		in, inOK := cmd.InOrStdin().(*os.File)
		out, outOK := escape.Raw(cmd.OutOrStdout()).(*os.File)
		if !inOK || !outOK || !term.IsTerminal(in.Fd()) || !term.IsTerminal(out.Fd()) || slices.Contains(environ, "TERM=dumb") {
			return cli.Hint(errors.New("`healer watch` needs a terminal for its input and its output"),
				"use `healer status`, or `healer events tail` for what happens")
		}
		return run(cmd.Context(), from, *every, in, out, environ)
	}
	return cmd
}

// run shows the cluster until the operator quits.
func run(ctx context.Context, from source, every time.Duration, in, out *os.File, environ []string) error {
	ctx, cancel := context.WithCancel(ctx)
	m := &model{cluster: from.cluster(), start: time.Now(), now: time.Now()}
	p := &poller{ctx: ctx, from: from, every: every}
	m.poll = p.next
	options := []tea.ProgramOption{
		tea.WithContext(ctx), tea.WithInput(in), tea.WithOutput(out), tea.WithEnvironment(environ), tea.WithoutSignalHandler(),
	}
	if slices.ContainsFunc(environ, func(e string) bool { return strings.HasPrefix(e, "NO_COLOR=") && e != "NO_COLOR=" }) {
		// By convention any value counts, not only true.
		options = append(options, tea.WithColorProfile(colorprofile.ASCII))
	}
	program := tea.NewProgram(m, options...)
	var following sync.WaitGroup
	following.Go(func() { from.follow(ctx, program.Send) })
	_, err := program.Run()
	ended := errors.Is(err, tea.ErrInterrupted) || ctx.Err() != nil // Ctrl-C, or a signal
	cancel()
	following.Wait()
	if !ended {
		return err
	}
	return nil
}

// poller asks the agents regularly, the first time at once.
type poller struct {
	ctx   context.Context //nolint:containedctx // the command's; the model gets none
	from  source
	every time.Duration
	asked bool
}

func (p *poller) next() tea.Cmd {
	ask := func() tea.Msg { return p.ask() }
	if !p.asked {
		p.asked = true
		return tea.Sequence(ask, func() tea.Msg { return again{} })
	}
	return tea.Sequence(tea.Tick(p.every, func(time.Time) tea.Msg { return p.ask() }), func() tea.Msg { return again{} })
}

func (p *poller) ask() reading {
	ctx, cancel := context.WithTimeout(p.ctx, answerWithin)
	defer cancel()
	return p.from.ask(ctx)
}
