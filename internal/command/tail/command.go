package tail

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/events"
	"healer/events/natsbus"
	"healer/internal/command/cli"
	"healer/internal/setup/broker"
)

// settings are the flags.
type settings struct {
	from, kind, node, output string
	limit                    int
	follow                   bool
	// timeout is how long to wait for a NATS server at the start. If the connection breaks later,
	// the command waits for it.
	timeout time.Duration
}

// Command is `healer events`. Environ is as in cli.App.
func Command(check config.DSNCheck, environ []string) *cobra.Command {
	cmd := cli.Parent("events", "Show the events of the cluster", cli.NoArgs)
	cmd.AddCommand(tailCommand(check, environ))
	return cmd
}

func tailCommand(check config.DSNCheck, environ []string) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "tail",
		Short: "Show new and stored events",
		Long: strings.TrimSpace(`
Show the events of the cluster as they happen, and with --from stored ones, each once,
whichever agent published it. It ends at Ctrl-C, after --limit events, or with
--follow=false when there are no more.

-o json writes one CloudEvent a line. Lines of the journal of runs (journal.entry) are
shown only when --kind asks for them. The kinds:

`) + "\n\n" + kindList(),
		Example: "  healer events tail --config healer.yaml\n  healer events tail --config healer.yaml --from 1h --kind 'recovery.*'\n" +
			"  healer events tail --config healer.yaml --from all --follow=false -o json | jq .data",
		Args: cli.NoArgs,
	}
	s := settings{}
	file := cli.ConfigFlag(cmd)
	f := cmd.Flags()
	f.StringVar(&s.from, "from", "", "start this long ago (90s, 1h, 7d), at a time (2026-01-31T15:00:00Z), with `all` stored events, or now; default now, with --follow=false all")
	f.StringVar(&s.kind, "kind", "", "only kinds of this `PATTERN`, such as 'recovery.*', '*.failed' or '>'")
	f.StringVarP(&s.node, "node", "n", "", "only what is about this `NODE`")
	f.IntVar(&s.limit, "limit", 0, "end after `N` events; 0 has no limit")
	f.BoolVarP(&s.follow, "follow", "f", true, "wait for new events")
	f.DurationVar(&s.timeout, "timeout", 10*time.Second, "wait this long for a NATS server at the start")
	cli.OutputFlag(cmd, &s.output)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		c, err := cli.LoadConfig(cmd, *file, check)
		if err != nil {
			return err
		}
		filter, err := s.check(c, time.Now())
		if err != nil {
			return cli.Usage(cmd, err)
		}
		return s.run(cmd, c, filter, environ)
	}
	return cmd
}

// kindList lists all kinds of events, one a line.
func kindList() string {
	var lines []string
	last := ""
	for _, k := range events.Kinds() {
		subject, _, _ := strings.Cut(string(k), ".")
		if subject != last {
			lines, last = append(lines, " "), subject
		}
		lines[len(lines)-1] += " " + string(k)
	}
	return strings.Join(lines, "\n")
}

// check validates the flags.
func (s *settings) check(c *config.Config, now time.Time) (events.Filter, error) {
	// A finite output must be in order.
	f := events.Filter{Kinds: s.kind, InOrder: !s.follow}
	if s.timeout <= 0 {
		return f, fmt.Errorf("--timeout %s: use a duration above zero, such as 10s", s.timeout)
	}
	if s.limit < 0 {
		return f, fmt.Errorf("--limit %d: use 1 or more, or 0 for no limit", s.limit)
	}
	if err := f.Check(); err != nil {
		return f, fmt.Errorf("--kind %q: %w: use a kind, or a pattern such as 'recovery.*', '*.failed' or '>'", s.kind, err)
	}
	if names := append(c.Names(), c.WitnessNames()...); s.node != "" && !slices.Contains(names, s.node) {
		return f, fmt.Errorf("--node %q is not in the configuration file: use one of %s", s.node, strings.Join(names, ", "))
	}
	from := s.from
	if from == "" && !s.follow {
		from = "all"
	}
	var err error
	f.From, err = events.ParseFrom(from, now)
	if err != nil {
		return f, fmt.Errorf("--from %w", err)
	}
	return f, nil
}

func (s *settings) run(cmd *cobra.Command, c *config.Config, f events.Filter, environ []string) error {
	ctx := cmd.Context()
	dial := broker.Dial(c, "healer events tail")
	dial.Log = slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	client, err := natsbus.Dial(ctx, dial)
	if err != nil {
		return err
	}
	defer client.Close()
	wait, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	if err := client.AwaitConnection(wait); err != nil {
		return unless(ctx, err)
	}
	p := printer{node: s.node, left: s.limit, show: showJSON(cmd.OutOrStdout())}
	if s.output == "table" {
		p.show = showLine(cli.Terminal(cmd.OutOrStdout(), environ), width(c))
	}
	return unless(ctx, p.run(ctx, client, f, s.follow))
}

// unless is err, or nil if the operator has ended the command.
func unless(ctx context.Context, err error) error {
	if ctx.Err() == nil {
		return err
	}
	return nil
}
