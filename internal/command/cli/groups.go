package cli

import "github.com/spf13/cobra"

// The description of the product in `healer --help`.
const (
	summary     = "Keep an active-active PostgreSQL cluster consistent"
	description = `Healer keeps an active-active PostgreSQL cluster consistent. It runs as one
agent beside each server. Together the agents

  - replay the transactions that only some nodes received from a lost node,
    and let that node rejoin when it returns
  - compare rows, resolve conflicts and duplicates, and restart replication
    that has stopped
  - replicate schema changes, so that you run a migration on one node only
  - elect a primary for clients that need a single writer, and with
    "commit: quorum" lose no acknowledged commit when a node dies
  - save every row that they replace, and ask you instead of guessing

To set it up, start with "healer init". If something is wrong, start with
"healer status".`
)

// groupByTask sorts the top-level commands under the headings of `healer --help`.
func groupByTask(root *cobra.Command) {
	groups := []struct {
		title    string
		commands []string
	}{
		{"Set up a cluster", []string{"init", "doctor", "grants", "secure", "config", "gossip", "agent", "uninstall", "detach"}},
		{"See what is happening", []string{"status", "watch", "events", "health"}},
		{"Make planned changes", []string{"node", "switchover", "schema", "pause", "resume"}},
		{"Check and repair rows", []string{"verify", "repairs"}},
		{"Deal with an incident", []string{"recovery", "link", "quorum", "slots"}},
		{"Try it out", []string{"demo", "chaos"}},
	}
	titles := map[string]string{}
	for _, g := range groups {
		root.AddGroup(&cobra.Group{ID: g.title, Title: g.title + ":"})
		for _, name := range g.commands {
			titles[name] = g.title
		}
	}
	for _, cmd := range root.Commands() {
		cmd.GroupID = titles[cmd.Name()]
	}
}
