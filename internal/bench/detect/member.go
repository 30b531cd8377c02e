package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
)

// memberConfig configures one plain member of one group in a child process.
type memberConfig struct {
	Group string            `json:"group"`
	Name  string            `json:"name"`
	Addr  string            `json:"addr"`
	Port  int               `json:"port"`
	Peers map[string]string `json:"peers"` // by name, name/host:port
	// Tuned uses the agents' intervals instead of memberlist's for a LAN.
	Tuned bool `json:"tuned"`
}

// runMembers runs the plain members of a file until ctx ends. Each writes its verdicts about the
// others, in lines like an agent's, with its group.
func runMembers(ctx context.Context, file string, out io.Writer) error {
	configs, err := bench.ReadJSON[[]memberConfig](file)
	if err != nil {
		return err
	}
	var mu sync.Mutex
	for _, s := range configs {
		conf := memberlist.DefaultLANConfig()
		if s.Tuned {
			conf.ProbeInterval, conf.ProbeTimeout = 200*time.Millisecond, 100*time.Millisecond
			conf.GossipInterval = 50 * time.Millisecond
		}
		conf.Name, conf.Label = s.Name, s.Group
		conf.BindAddr, conf.BindPort, conf.AdvertisePort = s.Addr, s.Port, s.Port
		conf.AdvertiseAddr = s.Addr
		conf.DeadNodeReclaimTime = time.Second
		conf.LogOutput = io.Discard
		conf.Events = memberEvents(func(node, life string) {
			mu.Lock()
			defer mu.Unlock()
			b, err := json.Marshal(memberLine{s.Group, verdictLine{Time: time.Now(), Msg: "verdict", Node: node, Life: life}})
			if err == nil {
				_, _ = out.Write(append(b, '\n'))
			}
		})
		list, err := memberlist.Create(conf)
		if err != nil {
			return fmt.Errorf("member %s of %s: %w", s.Name, s.Group, err)
		}
		go rejoin(ctx, list, s)
	}
	<-ctx.Done()
	return nil
}

// memberLine is a line of a plain member.
type memberLine struct {
	Group string `json:"group"`
	verdictLine
}

// rejoin tries for ever to join missing members again: memberlist itself gives up on
// them.
func rejoin(ctx context.Context, list *memberlist.Memberlist, s memberConfig) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		var there []string
		for _, m := range list.Members() {
			there = append(there, m.Name)
		}
		for name, addr := range s.Peers {
			if !slices.Contains(there, name) {
				_, _ = list.Join([]string{addr})
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// memberEvents receives the verdicts of a memberlist.
type memberEvents func(node, life string)

// NotifyJoin implements memberlist.EventDelegate.
func (t memberEvents) NotifyJoin(n *memberlist.Node) { t(n.Name, up) }

// NotifyLeave implements memberlist.EventDelegate.
func (t memberEvents) NotifyLeave(n *memberlist.Node) { t(n.Name, failed) }

// NotifyUpdate implements memberlist.EventDelegate.
func (t memberEvents) NotifyUpdate(*memberlist.Node) {}

// members holds groups of plain members, half of them with memberlist's defaults and half
// tuned. One process for each node runs its member of every group, so that one kill
// counts as many trials. The zero value has no groups.
type members struct {
	nodes  []string
	procs  map[string]*process
	groups []group
}

type group struct {
	*watch
	tuned bool
}

func (l *lab) startMembers(ctx context.Context, hosts network, groups int) error {
	m := &l.members
	*m = members{nodes: l.nodes, procs: map[string]*process{}}
	byName := map[string]*watch{}
	configs := map[string][]memberConfig{}
	places, err := memberPlaces(ctx, l.nodes, hosts, groups)
	if err != nil {
		return err
	}
	for i, addrs := range places {
		tuned := i%2 == 1
		w := newWatch(fmt.Sprintf("memberlist-%d", i))
		byName[w.name] = w
		m.groups = append(m.groups, group{w, tuned})
		for _, n := range l.nodes {
			s := memberConfig{Group: w.name, Name: n, Addr: addrs[n].host, Port: addrs[n].port, Tuned: tuned, Peers: map[string]string{}}
			for _, p := range bench.Others(l.nodes, n) {
				s.Peers[p] = fmt.Sprintf("%s/%s:%d", p, addrs[p].host, addrs[p].port)
			}
			configs[n] = append(configs[n], s)
		}
	}
	for _, n := range l.nodes {
		file := filepath.Join(l.dir, "configs-"+n+".json")
		if err := bench.WriteJSON(file, configs[n]); err != nil {
			return err
		}
		lines := func(line []byte) {
			var of memberLine
			if json.Unmarshal(line, &of) == nil && byName[of.Group] != nil {
				byName[of.Group].line(n, line)
			}
		}
		m.procs[n] = &process{program: l.o.self, args: []string{"-member", file}, host: hosts[n], lines: lines}
		if err := m.start(n); err != nil {
			return err
		}
	}
	return nil
}

func (m *members) start(node string) error {
	for _, g := range m.groups {
		g.forget(node)
	}
	return m.procs[node].start()
}

func (m *members) killAll() {
	for _, p := range m.procs {
		p.kill()
	}
}

// settled waits until all members are up according to all others.
func (m *members) settled(ctx context.Context) error {
	for _, g := range m.groups {
		for _, n := range m.nodes {
			if _, err := g.all(ctx, []string{n}, bench.Others(m.nodes, n), up); err != nil {
				return err
			}
		}
	}
	return nil
}

func (m *members) reset() {
	for _, g := range m.groups {
		g.reset()
	}
}

// tally adds a trial of every group: whether it judged a living member failed.
func (m *members) tally(r *figures.Detection, victim string, since time.Time) {
	for _, g := range m.groups {
		p := plain(r, g.tuned)
		p.Trials++
		if g.wrong(victim, since) {
			p.Wrong++
		}
	}
}

// await waits until every group's survivors have judged the victim failed.
func (m *members) await(ctx context.Context, r *figures.Detection, victim string, since time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, seeLimit)
	defer cancel()
	for _, g := range m.groups {
		at, err := g.all(ctx, bench.Others(m.nodes, victim), []string{victim}, failed)
		if err != nil {
			return err
		}
		p := plain(r, g.tuned)
		p.Samples = append(p.Samples, bench.Milliseconds(at.Sub(since)))
	}
	return nil
}
