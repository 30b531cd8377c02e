package hooks

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"

	"healer/api"
	"healer/config"
	"healer/events"
	"healer/events/natsbus"
	"healer/internal/codes"
)

const (
	// tries is the maximum number of attempts for one event. They are spread over about three minutes.
	tries = 8
	// parallel is the maximum number of concurrent runs of one hook on an agent.
	parallel = 4
)

// Bus distributes events among the agents.
type Bus interface {
	Share(ctx context.Context, o natsbus.Sharing, handle func(ctx context.Context, e events.Event, try int) error) (stop func(), err error)
}

// Options configure the hooks of an agent.
type Options struct {
	Bus   Bus
	Agent string
	Hooks []config.Hook
	Log   *slog.Logger
}

// Hooks are the hooks of one agent.
type Hooks struct {
	agent string
	all   []*hook
	stops []func()
}

// runner runs one hook.
type runner interface {
	run(ctx context.Context, e events.Event, try int) error
}

// Start runs the hooks for new events, and for those that no agent has handled yet. It fails if a
// hook's program or secret cannot be used.
func Start(ctx context.Context, o Options) (*Hooks, error) {
	h, err := open(o)
	if err != nil {
		return nil, err
	}
	for i, k := range h.all {
		c := o.Hooks[i]
		if k.runner == nil {
			continue
		}
		stop, err := o.Bus.Share(ctx, natsbus.Sharing{
			Name: nameOf(c), Kinds: c.On, Limit: c.Timeout, Tries: tries, Parallel: parallel,
		}, k.handle)
		if err != nil {
			h.Stop()
			return nil, err
		}
		h.stops = append(h.stops, stop)
	}
	return h, nil
}

// Check returns the error that Start would return for an unusable program or secret, without starting anything.
func Check(all []config.Hook) error {
	_, err := open(Options{Hooks: all, Log: slog.New(slog.DiscardHandler)})
	return err
}

func open(o Options) (*Hooks, error) {
	h := &Hooks{agent: o.Agent}
	for i, c := range o.Hooks {
		k := &hook{Hook: api.Hook{Name: strconv.Itoa(i+1) + ":" + c.On + string(c.Service)}, on: c.On}
		k.log = o.Log.With("hook", k.Name)
		if err := k.open(c, o.Agent); err != nil {
			return nil, codes.New("hook_unusable").Remedy(hintOf(c)).Errorf("hooks[%d]: %w", i, err)
		}
		h.all = append(h.all, k)
	}
	return h, nil
}

// Names are the names under which NATS stores the progress of the hooks.
func Names(all []config.Hook) []string {
	var out []string
	for _, c := range all {
		if c.Service == "" {
			out = append(out, nameOf(c))
		}
	}
	return out
}

// nameOf returns a name that is the same on all agents, and changes when the hook's configuration does.
func nameOf(c config.Hook) string {
	return "hook-" + events.Hash(append([]string{c.On, c.Webhook, c.SecretFile, c.Timeout.String()}, c.Exec...)...)
}

func hintOf(c config.Hook) string {
	if len(c.Exec) == 0 {
		return "put the receiver's secret into the file that secret_file names, and make it readable only by the agent's user"
	}
	return "install the program on every host, or correct the hook's `exec` setting"
}

func (k *hook) open(c config.Hook, agent string) (err error) {
	switch {
	case c.Service != "":
		k.incident = incident{Hook: c}
		k.service, err = newService(c)
	case c.Webhook != "":
		k.runner, err = newWebhook(c.Webhook, c.SecretFile)
	default:
		k.runner, err = newProgram(c.Exec, agent)
	}
	return err
}

// Stop cancels the running hooks and waits for them to end. Other agents then run them again.
func (h *Hooks) Stop() {
	for _, stop := range h.stops {
		stop()
	}
}

// Status returns the state of the hooks, in the order of the configuration file.
func (h *Hooks) Status() []api.Hook {
	var out []api.Hook
	for _, k := range h.all {
		k.mu.Lock()
		out = append(out, k.Hook)
		k.mu.Unlock()
	}
	return out
}

// hook is one configured hook with its counters. It has either a runner, or a service and an incident.
type hook struct {
	on       string
	runner   runner
	service  *service
	incident incident
	log      *slog.Logger

	mu sync.Mutex
	api.Hook
}

// handle runs the hook for an event.
func (k *hook) handle(ctx context.Context, e events.Event, try int) error {
	if e.Kind() == events.JournalEntry && k.on != string(events.JournalEntry) {
		return nil // journal entries go only to hooks that name their kind exactly
	}
	k.count(func(s *api.Hook) { s.Running++ })
	began := time.Now()
	err := k.runner.run(ctx, e, try)
	log := k.log.With("event", e.ID, "kind", e.Kind(), "recovery", e.Recovery, "try", try, "took", time.Since(began))
	switch {
	case err == nil:
		k.count(func(s *api.Hook) { s.Running--; s.Done++; s.Problem = "" })
		log.Info("hook has run")
		return nil
	case errors.Is(ctx.Err(), context.Canceled):
		k.count(func(s *api.Hook) { s.Running-- })
		log.Info("hook was interrupted; another agent will run it")
		return err
	}
	givenUp := try >= tries
	k.count(func(s *api.Hook) {
		s.Running--
		s.Failed++
		s.Problem = err.Error()
		if givenUp {
			s.GivenUp++
		}
	})
	if givenUp {
		log.Error("hook failed on its last attempt; giving up on this event", "error", err)
	} else {
		log.Warn("hook failed; will retry", "error", err)
	}
	return err
}

func (k *hook) count(f func(*api.Hook)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	f(&k.Hook)
}

// maxShown is how much of a failed hook's output or answer is shown.
const maxShown = 400

// shorten turns s into a single line of at most most bytes.
func shorten(s string, most int) string {
	s = strings.Join(strings.FieldsFunc(s, func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }), " ")
	if len(s) > most {
		s = s[:most-len("...")] + "..."
	}
	return strings.ToValidUTF8(s, "")
}
