package cli

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/api"
	"healer/internal/command/reach"
	"healer/topology"
)

// steerFlags are the flags of every command that gives an order to the agents: the agents to ask,
// who gives it, and the output.
type steerFlags struct {
	file, agent, addr, by, reason *string
	dry                           *bool
	out                           *string
	limit                         *time.Duration
}

func (a App) steerFlagsOf(cmd *cobra.Command) steerFlags {
	f := a.steerAnyOf(cmd)
	f.agent = cmd.Flags().StringP("node", "n", "", "send it to the agent of this node only")
	return f
}

// steerAnyOf is for a command whose --node does not name the agent to ask.
func (a App) steerAnyOf(cmd *cobra.Command) steerFlags {
	return steerFlags{
		file: ConfigFlag(cmd), out: outputFlag(cmd), agent: new(string),
		addr:   AgentFlags(cmd, "use"),
		by:     cmd.Flags().String("by", a.user(), "who gives the order; shown in the status"),
		reason: cmd.Flags().String("reason", "", "why; shown in the status"),
		dry:    cmd.Flags().Bool("dry-run", false, "check it, and change nothing"),
		limit:  cmd.Flags().Duration("timeout", 5*time.Second, "how long to wait for the agents"),
	}
}

// user is the calling user according to the environment.
func (a App) user() string {
	for _, name := range []string{"SUDO_USER", "USER", "LOGNAME"} {
		for _, e := range a.Environ {
			if v, ok := strings.CutPrefix(e, name+"="); ok && v != "" {
				return v
			}
		}
	}
	return ""
}

// secret returns the token from the flag or else from the file; empty if there is none.
func (a App) secret(cmd *cobra.Command, f steerFlags) (string, error) {
	path := value(cmd, "token-file")
	if path == "" && *f.file != "" {
		c, err := LoadConfig(cmd, *f.file, a.CheckDSN)
		if err != nil {
			return "", err
		}
		path = c.API.TokenFile
	}
	return reach.Token(path)
}

// steerAgents sends the order to one agent after another until one accepts it; that one informs the
// others.
func (a App) steerAgents(cmd *cobra.Command, f steerFlags,
	tell func(ctx context.Context, client *http.Client, addr, token string) (api.Controlled, error),
) (api.Controlled, error) {
	agents, err := a.agents(cmd, *f.file, *f.agent, *f.addr)
	if err != nil {
		return api.Controlled{}, err
	}
	token, err := a.secret(cmd, f)
	if err != nil {
		return api.Controlled{}, err
	}
	client, err := AgentClient(cmd, a.CheckDSN)
	if err != nil {
		return api.Controlled{}, err
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), *f.limit)
	defer cancel()
	var said strings.Builder
	hint := "check that the agents are running, and that their `api` addresses can be reached from this host"
	for _, g := range agents {
		got, err := tell(ctx, client, g.API, token)
		var no *topology.Fault
		switch {
		case err == nil:
			return got, nil
		case !errors.As(err, &no):
			fmt.Fprintf(&said, "\n  %s: %s", strings.TrimSpace(g.Node+" "+g.API), reason(err))
		case no.Code == "token_unreadable", no.Code == notHere: // another agent may accept it
			fmt.Fprintf(&said, "\n  %s: %v", strings.TrimSpace(g.Node+" "+g.API), no.Err)
			hint = no.Hint
		default:
			return api.Controlled{}, no
		}
	}
	return api.Controlled{}, &hinted{code: exitError, err: errors.New("no agent has confirmed the command; see healer status before you repeat it" + said.String()), hint: hint}
}
