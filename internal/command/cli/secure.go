package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/setup/hostfiles"
)

func (a App) secureCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "secure [--renew]",
		Short: "Create keys, tokens, certificates and a directory for each host",
		Long: strings.TrimSpace(`
Create the gossip key, the tokens, a CA and a certificate for each agent, and add the line
"secrets: secrets" to the configuration file. Everything is written next to that file:

    secrets/       what commands need on this host
    hosts/NAME/    what belongs in /etc/healer on the host of that agent
    hosts/ca.key   the key that signs certificates; no host needs it

Run it again after every change of the configuration file, such as a new node. Keys and
tokens are kept. A certificate is replaced if it expires within 30 days or lacks one of its
agent's addresses. The command does not connect to any server or agent.`),
		Example: "  healer secure --config healer.yaml\n  healer secure --config healer.yaml --renew",
		Args:    NoArgs,
	}
	file, out := ConfigFlag(cmd), outputFlag(cmd)
	renew := cmd.Flags().Bool("renew", false, "replace the certificates of all agents now")
	dry := cmd.Flags().Bool("dry-run", false, "show what would change, and write nothing")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		p, err := a.secure(cmd, *file, *renew, *dry)
		switch w := cmd.OutOrStdout(); {
		case err != nil:
			return err
		case *out == asJSON:
			return WriteJSON(w, struct {
				Written bool `json:"written"`
				*hostfiles.Plan
			}{!*dry, p})
		default:
			fmt.Fprintf(w, "%s: %s\n", *file, map[bool]string{false: "secured", true: "dry run, nothing was written"}[*dry])
			return ShowHosts(w, p)
		}
	}
	return cmd
}

// secure changes the cluster's file last, so that it never names secrets that are not there.
func (a App) secure(cmd *cobra.Command, file string, renew, dry bool) (*hostfiles.Plan, error) {
	c, err := LoadConfig(cmd, file, a.CheckDSN)
	if err != nil {
		return nil, err
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	added := ""
	if c.Secrets == "" {
		added = "\n" + hostfiles.Setting
	}
	p, err := PlanHosts(file, append(text, added...), a.CheckDSN, renew)
	if err != nil || dry {
		return p, err
	}
	if err := p.Write(); err != nil || added == "" {
		return p, err
	}
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_APPEND, 0) // in place: it keeps its owner and mode
	if err != nil {
		return nil, err
	}
	_, err = f.WriteString(added)
	return p, errors.Join(err, f.Close())
}

// PlanHosts plans the secrets and the hosts' directories for a cluster's file with that text.
func PlanHosts(file string, text []byte, check config.DSNCheck, renew bool) (*hostfiles.Plan, error) {
	c, err := config.Parse(file, text, check)
	if err != nil || c.Secrets == "" {
		return nil, Hint(fmt.Errorf("cannot add the setting `secrets` to configuration file %s automatically", file), "add the top-level line `secrets: secrets`, which says that keys and tokens are in the directory ./secrets, and run `healer secure` again")
	}
	return hostfiles.Make(hostfiles.Options{
		File: file, Text: text, Config: c, Target: filepath.Dir(hostfiles.Installed), Renew: renew, Now: time.Now(),
	})
}

// ShowHosts lists the hosts' directories, and says what to do with them.
func ShowHosts(w io.Writer, plan *hostfiles.Plan) error {
	var rows [][]cell
	for _, h := range plan.Hosts {
		changed := cmp.Or(strings.Join(h.Changed, ", "), "nothing")
		if h.New {
			changed = "everything"
		}
		rows = append(rows, words(h.Name, h.Dir, h.NotAfter.Format(time.DateOnly), changed))
	}
	var p page
	p.table([]string{"AGENT", "DIRECTORY", "CERTIFICATE UNTIL", "NEW"}, rows)
	if plan.NewCA {
		fmt.Fprintf(&p.b, "\nThe CA is new. Keep %s safe: new nodes and renewals need it.\n", plan.CAKey)
	}
	for _, path := range plan.Elsewhere {
		fmt.Fprintf(&p.b, "\nA hook needs %s, which is not among these files: put it on every host first.\n", path)
	}
	if i := slices.IndexFunc(plan.Hosts, func(h hostfiles.Host) bool { return len(h.Changed) > 0 }); i >= 0 {
		fmt.Fprintf(&p.b, `
Copy each directory to its host, one after the other (a renewed certificate needs no restart).
If this is the only database with agents there, or the first:
  scp -r %s/* root@HOST:%[2]s/
  ssh root@HOST 'chown -R healer %[2]s/* && systemctl enable healer-agent && systemctl restart healer-agent'
If %[2]s/healer.yaml is that of another database:
  ssh root@HOST mkdir -p %[2]s/%[3]s
  scp -r %[1]s/* root@HOST:%[2]s/%[3]s/
  ssh root@HOST 'chown -R healer %[2]s/%[3]s && systemctl enable healer-agent@%[3]s && systemctl restart healer-agent@%[3]s'
`, plan.Hosts[i].Dir, filepath.Dir(hostfiles.Installed), plan.Cluster)
	}
	_, err := io.WriteString(w, p.b.String())
	return err
}
