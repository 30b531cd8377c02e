package cli

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"healer/api"
	"healer/topology"
)

// statusCode is the exit code for a state.
func statusCode(s api.State) int {
	code, known := map[api.State]int{api.Healthy: 0, api.Degraded: 1, api.Critical: 2}[s]
	if !known {
		return 3
	}
	return code
}

// answer is an agent's answer, or why there is none.
type answer struct {
	// Node is empty if the agent was given by its address.
	Node  string `json:"node,omitempty"`
	API   string `json:"api"`
	Error string `json:"error,omitempty"`
	// Problem is what the agent could not read.
	Problem string `json:"problem,omitempty"`

	status *api.Status
	// denied: the agent runs, and refuses the command's token or certificate.
	denied bool
}

// report is the JSON result of the status command.
type report struct {
	// Agents has one entry for each agent asked, in the order of the file.
	Agents []answer `json:"agents"`
	// Status is the answer of the first agent that answered; null if none did.
	Status *api.Status `json:"status"`

	all bool
}

func (a App) statusCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "status [--node NAME | --api HOST:PORT]",
		Short:   "Show the cluster's state, and each problem with its remedy",
		Example: "  healer status --config healer.yaml\n  healer status --api 10.0.0.1:8081 -o json",
		Long: strings.TrimSpace(`
Show the state of the cluster, and each problem with its remedy. All agents are asked. The
answer of the first one in the configuration file that responds is shown, and those that
do not respond are listed.

On a terminal, long lines are wrapped. In a pipe or a file, each problem stays on one line.

Exits 0 when the cluster is healthy, 1 degraded, 2 critical, and 3 when its state
is not known, because no agent answers or none has observed it yet.`),
		Args: NoArgs,
	}
	file, out := ConfigFlag(cmd), outputFlag(cmd)
	node := cmd.Flags().StringP("node", "n", "", "ask the agent of this node only")
	addr := AgentFlags(cmd, "ask")
	all := cmd.Flags().BoolP("all", "a", false, "also show what is in order: round trips, progress, slots, the last recovery, events and hooks")
	limit := cmd.Flags().Duration("timeout", 3*time.Second, "how long to wait for the agents")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		// An error must not exit with 1, which means that the cluster is degraded.
		return WithCode(statusCode(api.Unknown), func() error {
			agents, err := a.agents(cmd, *file, *node, *addr)
			if err != nil {
				return err
			}
			client, err := AgentClient(cmd, a.CheckDSN)
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), *limit)
			defer cancel()
			ask(ctx, client, agents)
			return a.showStatus(cmd, report{Agents: agents, Status: first(agents), all: *all}, *out)
		}())
	}
	return cmd
}

// ask asks all agents in parallel and fills in their answers.
func ask(ctx context.Context, client *http.Client, agents []answer) {
	var wg sync.WaitGroup
	for i := range agents {
		wg.Go(func() {
			s, err := api.FetchStatus(ctx, client, agents[i].API)
			if err != nil {
				f, refused := errors.AsType[*topology.Fault](err)
				agents[i].Error, agents[i].denied = reason(err), refused && slices.Contains([]string{"token_wrong", "certificate_wrong", "certificate_missing"}, f.Code)
				return
			}
			agents[i].status = &s
		})
	}
	wg.Wait()
}

// reason is a short reason why an agent did not answer, without the URL, which the table has.
func reason(err error) string {
	if errors.Is(err, context.DeadlineExceeded) {
		return "no answer in time"
	}
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok || errors.Is(err, http.ErrSchemeMismatch) {
		return "the agent does not use TLS, but this command is configured to"
	}
	if over, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return "its certificate is not trusted (api.tls.ca_file, --ca-file): " + over.Err.Error()
	}
	var op *net.OpError
	if errors.As(err, &op) && op.Err != nil {
		return strings.TrimPrefix(op.Err.Error(), "connect: ")
	}
	return err.Error()
}

// first returns the first answer in order, with what the other agents have found about themselves.
func first(agents []answer) (shown *api.Status) {
	for _, g := range agents {
		switch {
		case shown == nil:
			shown = g.status
		case g.status != nil:
			shown = new(shown.WithFindingsOf(*g.status))
		}
	}
	return shown
}

// showStatus writes the report and returns the state as an exit code.
func (a App) showStatus(cmd *cobra.Command, r report, out string) error {
	w := cmd.OutOrStdout()
	if out == asJSON {
		if err := WriteJSON(w, r); err != nil {
			return err
		}
	}
	if r.Status == nil {
		return noAnswer(r.Agents)
	}
	if out == asTable {
		if err := a.statusTable(w, r); err != nil {
			return err
		}
	}
	if code := statusCode(r.Status.State); code != 0 {
		return &Exit{Code: code}
	}
	return nil
}

func noAnswer(agents []answer) error {
	var b strings.Builder
	what, hint := "no agent answers", "check that the agents are running, and that their `api` addresses can be reached from this host"
	if slices.ContainsFunc(agents, func(g answer) bool { return g.denied }) {
		what, hint = "the agents refuse this command's token or certificate", "use this cluster's credentials: api.reader_token_file and api.tls, or --token-file and --cert-file"
	}
	b.WriteString(what + ", so the state is unknown")
	for _, g := range agents {
		fmt.Fprintf(&b, "\n  %s: %s", strings.TrimSpace(g.Node+" "+g.API), g.Error)
	}
	return &hinted{
		code: statusCode(api.Unknown), err: errors.New(b.String()),
		hint: hint,
	}
}
