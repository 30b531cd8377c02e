// Package receiver lets an agent confirm a writer's commits as soon as they are on its disk, and gives them to its node if the
// writer is lost. Package role decides when; docs/internals/protocol.md has the rules.
package receiver

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"healer/internal/codes"
	"healer/internal/data/carry/store"
	"healer/internal/rules/term"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

const (
	// MaxBytes limits all stores of an agent together. They also take at most half of the space that would be free without them,
	// because the server may use the same disk.
	MaxBytes = 16 << 30
	// pollEvery is how often a server is asked while clients may be waiting, and checkEvery how often otherwise.
	pollEvery, checkEvery = 10 * time.Millisecond, 500 * time.Millisecond
)

// Stores are those of one agent.
type Stores struct {
	// Dir has a directory for each store, and Free returns the free space there.
	Dir  string
	Free func(dir string) (int64, error)
	// Node is the agent's own.
	Node    string
	Servers map[string]*postgres.Server
	Engine  *engine.Engine
	// CatchUp waits until the node has applied what the other writers have committed, which may remove a duplicate.
	// It is nil if there is only one writer.
	CatchUp func(context.Context) error

	// creating is held from when a store's directory is made until it has its mark.
	creating sync.Mutex
	// busy has the names of the nodes that are Busy.
	busy sync.Map
}

func (s *Stores) own() *postgres.Server { return s.Servers[s.Node] }

func (s *Stores) dirOf(m term.Store) string { return filepath.Join(s.Dir, filepath.Base("/"+m.ID)) }

// Busy returns the nodes whose commits arrive faster than the own node can flush them one by one.
func (s *Stores) Busy() (nodes []string) {
	for node := range s.Servers {
		if _, is := s.busy.Load(node); is {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// room fails if the stores must not grow.
func (s *Stores) room() error {
	used := store.Size(s.Dir)
	free, err := s.Free(s.Dir)
	if err != nil || used < min(MaxBytes, free) {
		return err
	}
	return codes.New("store_failed").Remedyf("let %s catch up, or free space on that disk", s.Node).
		Errorf("the agent has stopped storing other nodes' commits: directory %s holds %d MiB, and may hold neither "+
			"more than %d MiB nor more than is still free on its disk, which is %d MiB",
			s.Dir, used>>20, MaxBytes>>20, free>>20)
}

// explain gives a remedy to an error of the agent's disk.
func (s *Stores) explain(err error) error {
	if _, ofFile := errors.AsType[*os.PathError](err); ofFile {
		return codes.New("store_failed").
			Remedyf("check that %s has free space, and that the agent can read and write it", s.Dir).
			Wrap(err)
	}
	return err
}

// marksSQL selects the marks, and the subscriptions to which they may belong.
const marksSQL = `SELECT jsonb_build_object('marks', ` + postgres.MarksJSON + `, 'subscriptions', ARRAY(SELECT oid::bigint FROM pg_subscription))`

// Remove deletes the stores that have no mark, or no subscription any more.
func (s *Stores) Remove(ctx context.Context) error {
	s.creating.Lock()
	dirs, _ := os.ReadDir(s.Dir) // it is made for the first store
	s.creating.Unlock()
	if len(dirs) == 0 {
		return nil
	}
	var now struct {
		Marks         []string
		Subscriptions []uint32
	}
	if err := s.own().JSON(ctx, &now, marksSQL); err != nil {
		return err
	}
	var errs []error
	for _, mark := range now.Marks {
		m, is := term.ParseStore(s.own().Database(), mark)
		if is && !slices.Contains(now.Subscriptions, m.Subscription) {
			errs = append(errs, s.Engine.ForgetMark(ctx, s.Node, m.Provider, mark))
		}
		dirs = slices.DeleteFunc(dirs, func(d os.DirEntry) bool { return is && d.Name() == m.ID })
	}
	for _, d := range dirs {
		errs = append(errs, os.RemoveAll(filepath.Join(s.Dir, d.Name())))
	}
	return errors.Join(errs...)
}

// Retire is for a writer, and removes the marks of a node's stores. Those of other writers have only what no longer counts. For
// one of its own commits, it first waits until the node has applied all that can be in it.
func (s *Stores) Retire(ctx context.Context, node string, sub topology.Subscription) error {
	for _, mark := range sub.Stores {
		m, _ := term.ParseStore(s.Servers[node].Database(), mark)
		if m.Provider == s.Node {
			if passed, err := s.awaitPassed(ctx, m, sub.Slot); !passed {
				return err
			}
		}
		if err := s.Engine.ForgetMark(ctx, node, m.Provider, mark); err != nil {
			return err
		}
	}
	return nil
}

// awaitPassed returns false at once if the store's receiver is connected. The nodes are not read at one instant, so a new one may
// have seemed to be gone.
func (s *Stores) awaitPassed(ctx context.Context, m term.Store, slot string) (passed bool, _ error) {
	var connected bool
	err := s.own().JSON(ctx, &connected, "SELECT to_jsonb(EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = $1 AND starts_with(slot_name, $2)))", m.Sender, term.ReceiverPrefix)
	if err != nil || connected {
		return false, err
	}
	end, err := s.Engine.Flush(ctx, s.Node)
	for ; err == nil; err = postgres.Pause(ctx, checkEvery/5) {
		err = s.own().JSON(ctx, &passed, "SELECT to_jsonb(EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1 AND confirmed_flush_lsn >= $2::text::pg_lsn))", slot, end.String())
		if passed || err != nil {
			break
		}
	}
	return passed, err
}
