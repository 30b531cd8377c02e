package discover

import "healer/config"

// chooseCommit says when a commit is acknowledged. The default is shown as a comment, as that of writers is.
func (p *plan) chooseCommit(c config.Commit) {
	p.Commit = c
	switch {
	case c == config.CommitQuorum:
		p.settings += "commit: quorum        # a commit waits until a majority of the nodes has it; local: it waits for no other node (docs/start/quorum.md)\n"
		if len(p.Nodes) == 2 {
			p.Notes = append(p.Notes, "with two nodes and commit: quorum, commits wait while either node is down, until you run `healer quorum waive`")
		}
	case p.Engine == string(config.EngineNative):
		p.settings += "# commit: quorum      # a commit waits until a majority of the nodes has it (docs/start/quorum.md)\n"
		p.Notes = append(p.Notes, "commits do not wait for other nodes, so a crash can lose a node's last commits; "+
			"to prevent that, at the cost of a round trip per commit, set commit to quorum (--commit quorum)")
	}
}
