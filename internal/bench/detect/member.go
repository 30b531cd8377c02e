package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"healer/internal/bench/figures"
	"healer/internal/lab/localnet"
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

// runMembers runs plain members until ctx ends. Each writes its verdicts about the
// others, in lines like an agent's, with its group.
func runMembers(ctx context.Context, configs []memberConfig, out io.Writer) error {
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
// counts as many trials.
type members struct {
	nodes   []string
	procs   map[string]*process
	watches map[bool][]*watch // by tuned
}

func newMembers(ctx context.Context, o options, dir string, nodes []string, hosts map[string]*localnet.Host, groups int) (*members, error) {
	m := &members{nodes: nodes, procs: map[string]*process{}, watches: map[bool][]*watch{}}
	byName := map[string]*watch{}
	configs := map[string][]memberConfig{}
	places, err := memberPlaces(ctx, nodes, hosts, groups)
	if err != nil {
		return nil, err
	}
	for i, addrs := range places {
		tuned := i%2 == 1
		w := newWatch(fmt.Sprintf("memberlist-%d", i), nodes)
		byName[w.name] = w
		m.watches[tuned] = append(m.watches[tuned], w)
		for _, n := range nodes {
			s := memberConfig{Group: w.name, Name: n, Addr: addrs[n].host, Port: addrs[n].port, Tuned: tuned, Peers: map[string]string{}}
			for _, p := range others(nodes, n) {
				s.Peers[p] = fmt.Sprintf("%s/%s:%d", p, addrs[p].host, addrs[p].port)
			}
			configs[n] = append(configs[n], s)
		}
	}
	for _, n := range nodes {
		b, err := json.Marshal(configs[n])
		if err != nil {
			return nil, err
		}
		file := filepath.Join(dir, "configs-"+n+".json")
		if err := os.WriteFile(file, b, 0o600); err != nil {
			return nil, err
		}
		m.procs[n] = &process{program: o.self, args: []string{"-member", file}, host: hosts[n], lines: func(line []byte) {
			var of memberLine
			if json.Unmarshal(line, &of) == nil && byName[of.Group] != nil {
				byName[of.Group].line(n, line)
			}
		}}
		if err := m.start(n); err != nil {
			return nil, err
		}
	}
	return m, nil
}

func (m *members) start(node string) error {
	for _, ws := range m.watches {
		for _, w := range ws {
			w.forget(node)
		}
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
	for _, ws := range m.watches {
		for _, w := range ws {
			for _, n := range m.nodes {
				if _, err := w.all(ctx, []string{n}, others(m.nodes, n), up); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func (m *members) reset() {
	for _, ws := range m.watches {
		for _, w := range ws {
			w.reset()
		}
	}
}

// tally adds a trial of every group: whether it judged a living member failed.
func (m *members) tally(r *figures.Detection, victim string, since time.Time) {
	for tuned, ws := range m.watches {
		p := plain(r, tuned)
		for _, w := range ws {
			p.Trials++
			if w.wrong(victim, since) > 0 {
				p.Wrong++
			}
		}
	}
}

// await waits until every group's survivors have judged the victim failed.
func (m *members) await(ctx context.Context, r *figures.Detection, victim string, since time.Time) error {
	for tuned, ws := range m.watches {
		for _, w := range ws {
			at, err := w.all(ctx, others(m.nodes, victim), []string{victim}, failed)
			if err != nil {
				return err
			}
			p := plain(r, tuned)
			p.Samples = append(p.Samples, ms(at.Sub(since)))
		}
	}
	return nil
}
