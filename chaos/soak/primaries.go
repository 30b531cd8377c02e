package soak

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"healer/internal/concurrent/beat"
)

const (
	// pollPrimary is the pause between two questions to an agent.
	pollPrimary = 40 * time.Millisecond
	// unbroken is how close two answers of one agent must be to show that it had the role in between: it
	// cannot have gone to another node and come back in that time.
	unbroken = 250 * time.Millisecond
)

// reign is a series of answers in which an agent has called its node the primary. The node had the role
// from the first answer until the last question.
type reign struct {
	node        string
	from, until time.Duration
}

// reignsOf asks an agent for /primary, as a load balancer does.
func (r *run) reignsOf(ctx context.Context, node string) (all []reign) {
	client := &http.Client{Transport: &http.Transport{}, Timeout: r.lim.Patience}
	defer client.CloseIdleConnections()
	start, url, reigning := r.out.Run.Start, "http://"+r.lab.Cluster().Addr(node).API+"/primary?watch", false
	for beat.Sleep(ctx, pollPrimary) {
		asked := time.Since(start)
		yes := saysYes(ctx, client, url)
		switch at := time.Since(start); {
		case yes && reigning && at-all[len(all)-1].until < unbroken:
			all[len(all)-1].until = asked
		case yes:
			all = append(all, reign{node: node, from: at, until: asked})
		}
		reigning = yes
	}
	return all
}

func saysYes(ctx context.Context, client *http.Client, url string) bool {
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, url, nil)
	if err != nil {
		return false
	}
	resp, err := client.Do(req)
	if err != nil {
		return false
	}
	_ = resp.Body.Close() // there is none
	return resp.StatusCode == http.StatusOK
}

// overlaps finds the answers that one agent has given while another one reigned.
func overlaps(all []reign) (found []string) {
	for i, a := range all {
		for _, b := range all[:i] {
			if a.node != b.node && a.from < b.until && b.from < a.until {
				found = append(found, fmt.Sprintf("%s and %s both answer /primary with 200 at %s", b.node, a.node, max(a.from, b.from).Round(time.Millisecond)))
			}
		}
	}
	return found
}
