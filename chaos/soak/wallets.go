package soak

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/api"
	"healer/chaos/check"
	"healer/chaos/fault"
	"healer/chaos/history"
	"healer/chaos/internal/wallets"
	"healer/chaos/report"
	"healer/chaos/scenario"
	"healer/events"
)

// staysRight is how long the wallets must be right on a cluster at rest: a repair may still be on its way.
const staysRight = 3 * time.Second

// errUndecided means that the cluster does not come to rest because of rows that it reports as undecided.
var errUndecided = errors.New("the status reports undecided rows")

// hasWallets reports whether a scenario's application is that of package wallets.
func hasWallets(s *scenario.Scenario) bool { return s.HandsOff && s.Engine == fault.Spock }

// purses runs package wallets.
type purses struct {
	*run
	wallets *wallets.App
	history wallets.History
	verdict wallets.Verdict
}

func prepareWallets(ctx context.Context, r *run) (application, error) {
	return &purses{run: r}, r.stock(ctx, wallets.Stock())
}

func (p *purses) start(ctx context.Context) error {
	var clients []func(context.Context)
	p.wallets, clients = wallets.New(p.scene(), p.s.Expect.Lost)
	p.write(ctx, clients)
	p.line.world = struct {
		fault.World
		*wallets.App
	}{p.lab, p.wallets}
	return nil
}

func (*purses) outlast(context.Context) {}

func (p *purses) describe(line *report.Result) map[string]any {
	line.Transactions = len(p.history.Transactions)
	line.Acknowledged, line.Unsent = p.verdict.Acknowledged, p.verdict.Unsent
	return map[string]any{"application.json": p.history, "wrong.txt": strings.Join(p.verdict.Wrong, "\n") + "\n"}
}

// finding is the gist of one look at the statuses and the wallets.
type finding struct{ rests, undecided, right bool }

// final reports whether a run ends with a finding that has lasted so long.
func (f finding) final(lasted time.Duration) bool {
	if f.rests && f.right {
		return lasted > staysRight
	}
	return (f.rests || f.undecided) && lasted > secondThoughts
}

// judge waits until the agents have had their last word, or the time is up. Nobody helps them.
func (p *purses) judge(ctx context.Context) {
	var last finding
	var unrest error
	changed := time.Now()
	_ = p.poll(ctx, p.lim.Settle, func(ctx context.Context) error { // the last look counts in any case
		unrest = p.patiently(p.lookAtWallets)(ctx)
		v := p.verdict
		now := finding{rests: unrest == nil, undecided: errors.Is(unrest, errUndecided), right: len(v.Violations) == 0}
		if now != last {
			last, changed = now, time.Now()
		}
		if now.final(time.Since(changed)) {
			return nil
		}
		return fmt.Errorf("%d rows are wrong; %w", len(v.Wrong), cmp.Or(unrest, errors.New("the cluster is at rest")))
	})
	p.statusText(ctx)
	switch {
	case last.undecided:
		p.needs(check.RowsUndecided)
	case !last.rests:
		p.out.Run.NeedsPerson = check.NeedsPerson(p.hub.all())
		p.violate("settled", "%s after the last write: %v", p.lim.Settle, unrest)
	case !last.right:
		p.violate("unreported", "%d rows are wrong, and no status says so", len(p.verdict.Wrong))
	}
	p.found(p.verdict.Violations...)
	p.found(wallets.JudgeReads(p.history, mayBeTorn(p.line.faults(), p.hub.all()))...)
}

// lookAtWallets judges the wallets as they are now, and returns why the cluster is not at rest.
func (p *purses) lookAtWallets(ctx context.Context) (err error) {
	unrest := p.survivorsRest(ctx)
	var inDoubt []string
	if errors.Is(unrest, errUndecided) {
		inDoubt = exposed(p.line.faults())
	}
	p.history, err = p.wallets.Read(ctx, p.survivors())
	p.verdict = wallets.Judge(p.history, inDoubt)
	return cmp.Or(err, unrest)
}

// survivorsRest returns nil if the cluster is healthy, or if all that it reports is due to the nodes that stay lost.
func (r *run) survivorsRest(ctx context.Context) error {
	var unrest error
	failures := check.NeedsPerson(r.hub.all())
	for _, node := range r.survivors() {
		s, err := r.lab.Cluster().Status(ctx, node)
		if err != nil {
			return err
		}
		if reportsUndecided(s, failures) {
			return fmt.Errorf("%w: %v", errUndecided, s.Reasons)
		}
		if s.Current != nil || !onlyMisses(s, r.s.Expect.Lost) {
			unrest = fmt.Errorf("the agent of %s: the cluster is %s: %v", node, s.State, s.Reasons)
		}
	}
	return cmp.Or(unrest, r.concluded(ctx))
}

func onlyMisses(s api.Status, lost []string) bool {
	return !slices.ContainsFunc(api.Explain(s), func(why api.Reason) bool {
		node, absent := strings.CutPrefix(why.Cause, "absent/")
		return !absent || !slices.Contains(lost, node)
	})
}

// reportsUndecided also takes the codes of the failed plans, of which a status has only the text.
func reportsUndecided(s api.Status, failures []string) bool {
	return slices.ContainsFunc(api.Explain(s), func(why api.Reason) bool {
		if strings.HasPrefix(why.Cause, "plan/") {
			return slices.Contains(failures, check.RowsUndecided)
		}
		return strings.HasPrefix(why.Cause, check.RowsUndecided)
	})
}

// exposed returns the nodes on which Spock alone would leave wrong balances: it repeats transactions after a crash,
// and misses those of a lost slot.
func exposed(faults []history.FaultRecord) (nodes []string) {
	for _, f := range faults {
		nodes = append(nodes, f.Lost...)
		if _, subscriber, ok := strings.Cut(f.Target, ">"); ok && f.Kind == string(fault.SlotDrop) {
			nodes = append(nodes, subscriber)
		}
	}
	return nodes
}

// mayBeTorn excuses the reads on a node that has crashed, where Spock itself adds amounts twice, and those during a
// readmission, which repairs all nodes row by row.
func mayBeTorn(faults []history.FaultRecord, all []events.Event) func(node string, at time.Time) bool {
	return func(node string, at time.Time) bool {
		crashed := slices.ContainsFunc(faults, func(f history.FaultRecord) bool { return slices.Contains(f.Lost, node) })
		return crashed || readmitting(all, at)
	}
}

// readmitting reports whether a node's readmission had started at that time, and the node had not rejoined since.
func readmitting(all []events.Event, at time.Time) bool {
	return slices.ContainsFunc(all, func(start events.Event) bool {
		var run events.Started
		if start.Kind() != events.RecoveryStarted || start.Time.After(at) || json.Unmarshal(start.Data, &run) != nil {
			return false
		}
		return run.Plan == "readmit" && !slices.ContainsFunc(all, func(end events.Event) bool {
			return end.Kind() == events.NodeRejoined && end.Subject == start.Subject && end.Time.After(start.Time) && end.Time.Before(at)
		})
	})
}
