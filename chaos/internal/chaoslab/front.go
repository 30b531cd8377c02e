package chaoslab

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/api"
	"healer/chaos/fault"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localhaproxy"
	"healer/internal/lab/localpg"
)

// front is HAProxy. It runs beside the clients, so it reaches every server and agent, whatever lies between the nodes.
type front struct {
	token   string // lets the lab give orders
	proxy   *localhaproxy.HAProxy
	release []func()
}

// makeToken gives the agents a token, if the options ask for that.
func (l *Lab) makeToken(context.Context) error {
	if !l.opts.Front && !l.opts.Tutorial {
		return nil
	}
	if _, err := localhaproxy.Find(); err != nil && l.opts.Front {
		return err
	}
	file := filepath.Join(l.opts.Dir, "token")
	l.front.token = rand.Text() + rand.Text()
	l.opts.Settings += fmt.Sprintf("api: {token_file: %q}\n", file)
	return os.WriteFile(file, []byte(l.front.token), 0o600)
}

// StartHAProxy waits for a primary that any node could succeed, and starts HAProxy with what the agents' program
// prints for it. It returns the port of the primary. Close ends HAProxy.
func (l *Lab) StartHAProxy(ctx context.Context) (localpg.Connector, error) {
	err := localcluster.Await(ctx, func(ctx context.Context) error {
		return l.cluster.Reports(ctx, func(s api.Status) error {
			if s.Primary == nil || s.Primary.Node == "" || len(s.Primary.Candidates) < len(l.Names()) {
				return fmt.Errorf("the role of the primary: %+v", s.Primary)
			}
			return nil
		})
	})
	if err != nil {
		return nil, err
	}
	var ports [2]string
	for i := range ports {
		addr, release, err := localpg.LeaseAddr(ctx)
		if err != nil {
			return nil, err
		}
		ports[i], l.front.release = addr, append(l.front.release, release)
	}
	config, err := l.output(ctx, "config", "haproxy", "--config", l.cluster.Path(),
		"--primary", ports[0], "--writable", ports[1])
	if err != nil {
		return nil, err
	}
	l.front.proxy, err = localhaproxy.Start(ctx, nil, l.opts.Dir, config)
	if err != nil {
		return nil, err
	}
	_, port, err := net.SplitHostPort(ports[0])
	return plainDSN(l.dsn(appRole, port)), err
}

// AllHosts finds the primary without HAProxy, by a connection string that lists every server.
func (l *Lab) AllHosts() localpg.Connector {
	var ports []string
	for _, s := range l.mesh.Nodes() {
		ports = append(ports, strconv.Itoa(s.Port()))
	}
	return plainDSN(l.dsn(appRole, ports...) + " target_session_attrs=read-write connect_timeout=1")
}

// plainDSN opens sessions as an application does, which overrides no setting of the server.
type plainDSN string

func (d plainDSN) Connect(ctx context.Context) (*pgx.Conn, error) { return pgx.Connect(ctx, string(d)) }

// ReloadHAProxy makes the fault haproxy_reload.
func (l *Lab) ReloadHAProxy(ctx context.Context) error {
	if l.front.proxy == nil {
		return fault.Unable("there is no HAProxy", "add primary: true")
	}
	return l.front.proxy.Reload(ctx)
}

// Switchover makes the fault switchover. It returns the new primary, and for how long there was none.
func (l *Lab) Switchover(ctx context.Context, from, to string) (string, time.Duration, error) {
	s, err := api.PostSwitchover(ctx, l.client, l.cluster.Addr(from).API, l.front.token, api.SwitchoverRequest{Node: to, By: "healer chaos"})
	if err == nil && s.From != from {
		err = errors.New("it was not the primary")
	}
	return s.To, time.Duration(s.Paused), err
}

// Pause pauses the healing of a node; of all, if it is empty.
func (l *Lab) Pause(ctx context.Context, node string) error { return l.steer(ctx, api.Pause, node) }

// Resume ends that pause.
func (l *Lab) Resume(ctx context.Context, node string) error { return l.steer(ctx, api.Resume, node) }

// steerLimit is how long one agent may take to accept an order.
const steerLimit = 3 * time.Second

// steer gives an order to one agent. It tries the last node first, because most faults hit the first ones.
func (l *Lab) steer(ctx context.Context, verb api.Verb, node string) error {
	var errs []error
	for _, n := range slices.Backward(l.Names()) {
		limited, cancel := context.WithTimeout(ctx, steerLimit)
		_, err := api.PostSteer(limited, l.client, l.cluster.Addr(n).API, l.front.token, verb, api.SteerRequest{Node: node, By: "healer chaos"})
		cancel()
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func (f *front) close() {
	if f.proxy != nil {
		f.proxy.Kill()
	}
	for _, release := range f.release {
		release()
	}
}
