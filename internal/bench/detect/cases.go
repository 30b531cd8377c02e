package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/localnet"
	"healer/postgres"
)

// scenario is one row of the table.
type scenario struct {
	name string
	run  func(ctx context.Context, o options, r *figures.Detection) error
}

func cases() []scenario {
	all := []scenario{
		{"postmaster_kill", kills(false)},
		{"postmaster_and_agent_kill", kills(true)},
		{"host_vanishes", vanish},
		{"postgres_frozen", frozenServer},
	}
	for _, s := range []int{1, 2, 5, 10, 30} {
		all = append(all, scenario{fmt.Sprintf("agent_frozen_%ds", s), frozenAgent(time.Duration(s) * time.Second)})
	}
	faults := func(name string, f func(localnet.Packet) localnet.Fate) scenario { return scenario{name, faulty(f)} }
	return append(all,
		scenario{"overload_4x", overload},
		faults("one_way_loss", func(p localnet.Packet) localnet.Fate {
			if p.From == "n1" && p.To == "n3" {
				return localnet.Fate{Lost: 1}
			}
			return localnet.Fate{}
		}),
		faults("udp_loss_30", func(p localnet.Packet) localnet.Fate {
			if p.UDP {
				return localnet.Fate{Lost: 0.3}
			}
			return localnet.Fate{}
		}),
		faults("latency_300ms", func(localnet.Packet) localnet.Fate {
			return localnet.Fate{Delay: 300 * time.Millisecond}
		}),
	)
}

// rounds returns how often a fault must be made when each time counts as several trials.
func rounds(trials, each int) int { return (trials + each - 1) / each }

// pause waits a random time, so that a fault happens anywhere between two probes.
func pause(ctx context.Context, least time.Duration) error {
	return postgres.Pause(ctx, least+rand.N(400*time.Millisecond)) //nolint:gosec // no secret
}

// in repeats a trial in a lab.
func in(ctx context.Context, o options, clusters, groups, trials int, virtual bool, trial func(l *lab, victim string) error) (err error) {
	l, err := newLab(ctx, o, clusters, groups, virtual)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.close()) }()
	n := rounds(trials, max(clusters, groups))
	for i := range n {
		if err := l.settled(ctx); err != nil {
			return fmt.Errorf("before trial %d: %w", i+1, err)
		}
		if err := pause(ctx, 600*time.Millisecond); err != nil {
			return err
		}
		l.reset()
		if err := trial(l, l.nodes[i%len(l.nodes)]); err != nil {
			return fmt.Errorf("trial %d: %w", i+1, err)
		}
		if (i+1)%max(n/5, 1) == 0 {
			fmt.Fprintf(o.log, "  %d of %d rounds\n", i+1, n)
		}
	}
	return nil
}

// kills kills a postmaster, or it and its agent at the same instant.
func kills(agent bool) func(context.Context, options, *figures.Detection) error {
	return func(ctx context.Context, o options, r *figures.Detection) error {
		err := in(ctx, o, 2, 0, o.trials, false, func(l *lab, victim string) error {
			begin, watching := time.Now(), l.nodes
			if agent {
				for _, a := range l.clusters {
					a.procs[victim].last.Load().SignalGroup(9)
				}
				watching = bench.Others(l.nodes, victim)
			}
			if err := l.mesh.Node(victim).KillPostmaster(ctx); err != nil {
				return err
			}
			if err := l.seen(ctx, r, victim, watching, begin); err != nil {
				return err
			}
			if err := l.mesh.Kill(ctx, victim); err != nil {
				return err
			}
			if err := l.mesh.Node(victim).Start(ctx); err != nil {
				return err
			}
			if !agent {
				return nil
			}
			for _, a := range l.clusters {
				a.procs[victim].kill()
				if err := a.start(victim); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil || !agent {
			return err
		}
		return in(ctx, o, 0, 12, o.trials, false, func(l *lab, victim string) error {
			begin := time.Now()
			l.members.procs[victim].kill()
			if err := l.members.await(ctx, r, victim, begin); err != nil {
				return err
			}
			l.members.tally(r, victim, begin)
			return l.members.start(victim)
		})
	}
}

// vanish drops every packet from and to a host.
func vanish(ctx context.Context, o options, r *figures.Detection) error {
	gone := func(l *lab, victim string) time.Time {
		begin := time.Now()
		l.net.Rule(func(p localnet.Packet) localnet.Fate {
			if p.From != p.To && (p.From == victim || p.To == victim) {
				return localnet.Fate{Lost: 1}
			}
			return localnet.Fate{}
		})
		return begin
	}
	err := in(ctx, o, o.clusters, 0, o.trials, true, func(l *lab, victim string) error {
		begin := gone(l, victim)
		defer l.net.Heal()
		return l.seen(ctx, r, victim, bench.Others(l.nodes, victim), begin)
	})
	if err != nil {
		return err
	}
	return in(ctx, o, 0, 12, o.trials, true, func(l *lab, victim string) error {
		begin := gone(l, victim)
		defer l.net.Heal()
		return l.members.await(ctx, r, victim, begin)
	})
}

// frozenServer stops every process of a server.
func frozenServer(ctx context.Context, o options, r *figures.Detection) error {
	return in(ctx, o, o.clusters, 0, o.trials, false, func(l *lab, victim string) error {
		begin := time.Now()
		if err := l.mesh.Node(victim).Freeze(ctx); err != nil {
			return err
		}
		defer l.mesh.Node(victim).Thaw()
		return l.seen(ctx, r, victim, l.nodes, begin)
	})
}

// settleAfter is how long all observers are watched after a fault that is no failure: an
// agent that wakes up must not judge the others failed either.
const settleAfter = 1500 * time.Millisecond

// frozenAgent stops an agent for a while; its server keeps running.
func frozenAgent(d time.Duration) func(context.Context, options, *figures.Detection) error {
	return func(ctx context.Context, o options, r *figures.Detection) error {
		return in(ctx, o, 12, 12, o.trials, false, func(l *lab, victim string) error {
			begin := time.Now()
			for _, a := range l.clusters {
				a.procs[victim].freeze()
			}
			l.members.procs[victim].freeze()
			err := pause(ctx, d)
			for _, a := range l.clusters {
				a.procs[victim].thaw()
			}
			l.members.procs[victim].thaw()
			if err == nil {
				err = pause(ctx, settleAfter)
			}
			l.tally(r, "", begin)
			return err
		})
	}
}

// faultFor is how long a network fault lasts.
const faultFor = 3 * time.Second

// faulty makes a network fault in which no node has failed.
func faulty(f func(localnet.Packet) localnet.Fate) func(context.Context, options, *figures.Detection) error {
	return func(ctx context.Context, o options, r *figures.Detection) error {
		return in(ctx, o, o.clusters, o.clusters, o.trials, true, func(l *lab, _ string) error {
			begin := time.Now()
			l.net.Rule(f)
			err := pause(ctx, faultFor)
			l.net.Heal()
			if err == nil {
				err = pause(ctx, settleAfter)
			}
			l.tally(r, "", begin)
			return err
		})
	}
}

// overload runs four busy processes for each core, in a hundred slices of the configured
// time.
func overload(ctx context.Context, o options, r *figures.Detection) (err error) {
	l, err := newLab(ctx, o, 1, 1, false)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.close()) }()
	stop, err := burn(o)
	if err != nil {
		return err
	}
	defer stop()
	for i := range o.trials {
		begin := time.Now()
		l.reset()
		if err := postgres.Pause(ctx, o.load/time.Duration(o.trials)); err != nil {
			return err
		}
		l.tally(r, "", begin)
		if (i+1)%max(o.trials/5, 1) == 0 {
			fmt.Fprintf(o.log, "  %d of %d slices\n", i+1, o.trials)
		}
	}
	return nil
}
