package doctor

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/api"
	"healer/config"
	"healer/internal/command/cli"
	"healer/internal/command/reach"
	"healer/internal/health"
	"healer/internal/health/survey"
)

// report is the JSON result.
type report struct {
	Cluster  string           `json:"cluster"`
	Nodes    []node           `json:"nodes"`
	Problems []health.Finding `json:"problems"`
	Blocking int              `json:"blocking"`
	Warnings int              `json:"warnings"`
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
		Short: "Check the prerequisites on every server, and show the fixes",
		Long: strings.TrimSpace(`
Check every server, using the role in its dsn, and report each missing prerequisite with the
SQL, setting or command that fixes it. The checks cover settings, privileges, free slots and
walsenders, the subscriptions between all nodes and their slots, the keys of replicated
tables, mixed major versions, clocks, collation versions, Patroni, and the standbys in a dsn
with several hosts.

The command also shows the round trip to each server, and warns about unprotected endpoints
and certificates that expire within 30 days. It changes nothing and needs no agent. If
agents are running it adds their findings, and it warns if they have all stopped.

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
		if err := cli.Show(cmd.OutOrStdout(), output, rep, rep.write); err != nil {
			return err
		}
		if rep.Blocking > 0 {
			return &cli.Exit{Code: 1}
		}
		return nil
	}
	return cmd
}

// read asks the servers and the agents.
func read(ctx context.Context, c *config.Config, r *reach.Cluster) health.Facts {
	f := survey.Survey{Config: c, Engine: r.Engine, Servers: r.Servers}.Read(ctx, r.Observe(ctx, nil))
	ctx, cancel := context.WithTimeout(ctx, reach.AnswerWithin)
	defer cancel()
	f.Agents, f.Refused = reach.Ask(ctx, c)
	return f
}

// roundTrips returns what each agent that answers has itself measured to a node's server.
func roundTrips(f health.Facts, node string) (out []api.RoundTrip) {
	for _, name := range slices.Sorted(maps.Keys(f.Agents)) {
		for _, trip := range f.Agents[name].RoundTrips {
			if trip.Agent == name && trip.Node == node {
				out = append(out, trip)
			}
		}
	}
	return out
}

func reportOf(cluster string, f health.Facts) report {
	rep := report{Cluster: cluster, Nodes: []node{}, Problems: health.Examine(f)}
	for _, n := range f.Observation.Nodes {
		out := node{Name: n.Name, Reachable: n.Reachable, Version: n.Version, RoundTrips: roundTrips(f, n.Name)}
		if c, known := f.Clocks[n.Name]; known {
			ms := func(d time.Duration) *float64 { return new(float64(d.Microseconds()) / 1000) }
			trip := c.Received.Sub(c.Sent)
			out.ClockMS, out.ClockGiveMS, out.RoundTripMS = ms(c.Time.Sub(c.Sent.Add(trip/2))), ms(trip/2), ms(trip)
		}
		rep.Nodes = append(rep.Nodes, out)
	}
	for _, p := range rep.Problems {
		switch p.Severity {
		case health.Blocking:
			rep.Blocking++
		case health.Warning:
			rep.Warnings++
		case health.Info:
		}
	}
	return rep
}

// write shows the report as text: each remedy is on its own lines, to be copied.
func (r report) write(w io.Writer) {
	for _, n := range r.Nodes {
		said := 0
		fmt.Fprintf(w, "%s  %s\n", n.Name, n.what())
		for _, p := range r.Problems {
			if p.Node == n.Name {
				writeFinding(w, p)
				said++
			}
		}
		if said == 0 {
			fmt.Fprintln(w, "  no problems")
		}
	}
	heading := "cluster " + r.Cluster + "\n"
	for _, p := range r.Problems {
		if p.Node == "" {
			fmt.Fprint(w, heading)
			writeFinding(w, p)
			heading = ""
		}
	}
	heading = "\nround trips\n"
	for _, n := range r.Nodes {
		if trips := n.distances(); trips != "" {
			fmt.Fprintf(w, "%s  to %s: %s\n", heading, n.Name, trips)
			heading = ""
		}
	}
	plural := "s"
	if r.Warnings == 1 {
		plural = ""
	}
	fmt.Fprintf(w, "\n%s: %d blocking, %d warning%s\n", r.Cluster, r.Blocking, r.Warnings, plural)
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

func writeFinding(w io.Writer, p health.Finding) {
	fmt.Fprintf(w, "  %-8s  %s: %s\n", p.Severity, p.Code, p.Detail)
	for line := range strings.SplitSeq(p.Remedy, "\n") {
		fmt.Fprintf(w, "            %s\n", line)
	}
}
