package doctor

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/api"
	"healer/config"
	"healer/internal/command/cli"
	"healer/internal/command/reach"
)

// report is the JSON result.
type report struct {
	Cluster  string    `json:"cluster"`
	Nodes    []node    `json:"nodes"`
	Problems []problem `json:"problems"`
	Blocking int       `json:"blocking"`
	Warnings int       `json:"warnings"`
}

type node struct {
	Name      string `json:"name"`
	Reachable bool   `json:"reachable"`
	// Version is server_version_num.
	Version int `json:"version,omitempty"`
	// ClockMS is how far the clock is ahead of this machine's, in milliseconds, plus or minus
	// ClockGiveMS; nil if unknown.
	ClockMS     *float64 `json:"clock_ms,omitempty"`
	ClockGiveMS *float64 `json:"clock_give_ms,omitempty"`
	// RoundTripMS is the fastest of a few queries from this machine, in milliseconds; nil if unknown.
	RoundTripMS *float64 `json:"round_trip_ms,omitempty"`
	// RoundTrips are what the agents that answer have measured to this server.
	RoundTrips []api.RoundTrip `json:"round_trips,omitempty"`
}

// Command returns `healer doctor`.
func Command(dsn config.DSNCheck) *cobra.Command {
	var output string
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check what Healer needs on every server, and show how to fix it",
		Long: strings.TrimSpace(`
Read every server of the file with the role of its dsn, and report each missing prerequisite
with the SQL, the setting or the command that fixes it: settings, privileges, free slots and
walsenders, subscriptions between all nodes and their slots, keys of the replicated tables,
problems between major versions, clocks, Patroni, and the standbys in a dsn with several hosts.
It also warns about unprotected endpoints, and certificates that expire within 30 days.
It shows the round trip to each server. It changes nothing and needs no agent; those that run
are asked for their versions and round trips.

Exits 0 when nothing blocks a recovery, 1 when something does or a server cannot be read.`),
		Example: "  healer doctor --config healer.yaml\n  healer doctor --config healer.yaml -o json | jq '.problems[].remedy'",
		Args:    cli.NoArgs,
	}
	file := cli.ConfigFlag(cmd)
	cli.OutputFlag(cmd, &output)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		c, err := cli.LoadConfig(cmd, *file, dsn)
		if err != nil {
			return err
		}
		r, err := reach.Open(c, reach.Known{})
		if err != nil {
			return err
		}
		defer r.Close()
		rep := reportOf(c.Cluster, read(cmd.Context(), c, r))
		if err := rep.write(cmd.OutOrStdout(), output); err != nil {
			return err
		}
		if rep.Blocking > 0 {
			return &cli.Exit{Code: 1}
		}
		return nil
	}
	return cmd
}

func reportOf(cluster string, r reading) report {
	rep := report{Cluster: cluster, Nodes: []node{}, Problems: check(r)}
	for _, n := range r.obs.Nodes {
		out := node{Name: n.Name, Reachable: n.Reachable, Version: n.Version, RoundTrips: r.roundTrips(n.Name)}
		if c := r.extras[n.Name].clock; c.known {
			ms := func(d time.Duration) *float64 { f := float64(d.Microseconds()) / 1000; return &f }
			out.ClockMS, out.ClockGiveMS, out.RoundTripMS = ms(c.offset), ms(c.give), ms(2*c.give)
		}
		rep.Nodes = append(rep.Nodes, out)
	}
	for _, p := range rep.Problems {
		switch p.Severity {
		case blocking:
			rep.Blocking++
		case warning:
			rep.Warnings++
		case info:
		}
	}
	return rep
}

func (r report) write(w io.Writer, output string) error {
	if output == "json" {
		return cli.WriteJSON(w, r)
	}
	_, err := io.WriteString(w, r.text())
	return err
}

// text is the report as text: each remedy is on its own lines, to be copied.
func (r report) text() string {
	var b strings.Builder
	for _, n := range r.Nodes {
		said := 0
		fmt.Fprintf(&b, "%s  %s\n", cli.Clean(n.Name), n.what())
		for _, p := range r.Problems {
			if p.Node == n.Name {
				p.text(&b)
				said++
			}
		}
		if said == 0 {
			b.WriteString("  no problems\n")
		}
	}
	for _, p := range r.Problems {
		if p.Node == "" {
			p.text(&b)
		}
	}
	heading := "\nround trips\n"
	for _, n := range r.Nodes {
		if trips := n.distances(); trips != "" {
			fmt.Fprintf(&b, "%s  to %s: %s\n", heading, cli.Clean(n.Name), cli.Clean(trips))
			heading = ""
		}
	}
	plural := "s"
	if r.Warnings == 1 {
		plural = ""
	}
	fmt.Fprintf(&b, "\n%s: %d blocking, %d warning%s\n", cli.Clean(r.Cluster), r.Blocking, r.Warnings, plural)
	return b.String()
}

func (n node) what() string {
	if !n.Reachable {
		return "not reachable"
	}
	return fmt.Sprintf("PostgreSQL %d.%d", n.Version/10000, n.Version%10000)
}

// distances lists the round trips to the server.
func (n node) distances() string {
	var from []string
	if n.RoundTripMS != nil {
		from = append(from, "from here "+cli.RoundTrip(api.RoundTrip{Time: api.Duration(*n.RoundTripMS * float64(time.Millisecond))}))
	}
	for _, r := range n.RoundTrips {
		from = append(from, "from "+r.Agent+" "+cli.RoundTrip(r))
	}
	return strings.Join(from, ", ")
}

func (p problem) text(b *strings.Builder) {
	fmt.Fprintf(b, "  %-8s  %s: %s\n", p.Severity, p.Code, cli.Clean(p.Detail))
	for line := range strings.SplitSeq(p.Remedy, "\n") {
		fmt.Fprintf(b, "            %s\n", cli.Clean(line))
	}
}
