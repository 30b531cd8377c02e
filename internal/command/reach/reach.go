package reach

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"healer/api"
	"healer/config"
	"healer/internal/data/repair/repairs"
	"healer/internal/mesh"
	"healer/internal/setup/engines"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// Cluster has the servers of a cluster file by name, and the engine.
type Cluster struct {
	Config  *config.Config
	Engine  *engine.Engine
	Mesh    *mesh.Mesh
	Servers map[string]*postgres.Server
	// Repairs is the gate of an operator's command.
	Repairs *repairs.Gate
}

// Known is what is known of the cluster before it is read.
type Known struct {
	// Feeds has the subscriber of each slot by node.
	Feeds map[string]map[string]string
	// Providers is engine.Options.Providers.
	Providers map[string]string
}

// Open makes the handles without connecting.
func Open(c *config.Config, known Known) (*Cluster, error) {
	r := &Cluster{Config: c, Servers: map[string]*postgres.Server{}}
	for _, n := range c.Nodes {
		s, err := postgres.Open(n.Name, n.DSN)
		if err != nil {
			r.Close()
			return nil, err
		}
		r.Servers[n.Name] = s
	}
	r.Engine = engines.New(c.Engine, engine.Options{
		Cluster: c.Cluster, Servers: r.Servers, Feeds: known.Feeds, Providers: known.Providers, Log: slog.New(slog.DiscardHandler),
	})
	r.Mesh = mesh.New(r.Engine, r.Servers)
	r.Repairs = repairs.ForCommand(c, r.Engine, r.Servers)
	return r, nil
}

// Close ends all connections.
func (r *Cluster) Close() {
	if r.Engine != nil {
		r.Engine.Close()
	}
	for _, s := range r.Servers {
		s.Close()
	}
}

// knownWithin is how long to wait until the provider of each subscription is known: a worker that
// has just started has not reported to its provider yet.
const knownWithin = 5 * time.Second

// Observe reads all nodes until the provider of every subscription is known, at most knownWithin.
// learn may add what no server can tell; it may be nil.
func (r *Cluster) Observe(ctx context.Context, learn func(context.Context, topology.Observation)) topology.Observation {
	return mesh.AwaitProviders(ctx, knownWithin, func(ctx context.Context) topology.Observation {
		obs := r.Engine.ObserveAll(ctx)
		if learn != nil && !obs.ProvidersKnown() {
			limited, cancel := context.WithTimeout(ctx, knownWithin)
			defer cancel()
			learn(limited, obs)
		}
		return obs
	}, topology.Observation.ProvidersKnown)
}

// CanAsk returns an error if no agent can be asked because the files of TLS or the token cannot be
// used. A command that depends on the agents' answers must stop then.
func CanAsk(c *config.Config) error {
	_, err := Client(c, Files{})
	return err
}

// Agents asks all agents of the cluster in parallel, including witnesses, until ctx ends. It
// returns the status of each that answers, by name, without agents of other clusters.
func Agents(ctx context.Context, c *config.Config) map[string]api.Status {
	answers, _ := Ask(ctx, c)
	return answers
}

// AnswerWithin is how long a command that also works without agents waits for their answers.
const AnswerWithin = 2 * time.Second

// Answering is Agents with that time limit.
func Answering(ctx context.Context, c *config.Config) map[string]api.Status {
	ctx, cancel := context.WithTimeout(ctx, AnswerWithin)
	defer cancel()
	return Agents(ctx, c)
}

// Ask is Agents, and also has the error of each agent that runs but cannot be asked: it refuses this
// command's token, or the command its certificate.
func Ask(ctx context.Context, c *config.Config) (map[string]api.Status, map[string]error) {
	client, err := Client(c, Files{})
	if err != nil {
		return map[string]api.Status{}, map[string]error{}
	}
	return AskWith(ctx, c, client)
}

// AskWith is Ask with other credentials than those of the file.
func AskWith(ctx context.Context, c *config.Config, client *http.Client) (map[string]api.Status, map[string]error) {
	out, refused := map[string]api.Status{}, map[string]error{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, m := range c.Members() {
		wg.Go(func() {
			s, err := api.FetchStatus(ctx, client, m.API)
			_, denied := errors.AsType[*topology.Fault](err)
			_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case denied || untrusted:
				refused[m.Name] = err
			case err == nil && s.Cluster == c.Cluster:
				out[m.Name] = s
			}
		})
	}
	wg.Wait()
	return out, refused
}
