package natsbus

import (
	"net"
	"os/exec"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats.go/jetstream"

	"healer/events"
	"healer/events/eventstest"
	"healer/internal/lab/localpg/pgtest"
)

// installedServer runs the machine's nats-server until stop is called. Debian 12 has version 2.9.
func installedServer(t *testing.T, addr, dir string) (stop func()) {
	t.Helper()
	program, err := exec.LookPath("nats-server")
	if err != nil {
		program, err = exec.LookPath("/usr/sbin/nats-server")
	}
	pgtest.Needs(t, "nats-server (make packages)", err)
	host, port, err := net.SplitHostPort(addr)
	check(t, err)
	cmd := exec.CommandContext(t.Context(), program, "-js", "-a", host, "-p", port, "-sd", dir)
	check(t, cmd.Start())
	stop = func() {
		_ = cmd.Process.Signal(syscall.SIGINT) // fails if it has ended
		_ = cmd.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// The agents of three nodes use one external server, which is restarted.
func TestSingleServerKeepsTheStream(t *testing.T) {
	t.Parallel()
	addr, dir := pgtest.Addr(t), t.TempDir()
	stop := installedServer(t, addr, dir)
	agent := func(name string) *Bus {
		dial := DialOptions{Cluster: "app", URLs: []string{"nats://" + addr}, Log: testLog()}
		return ready(t, connect(t, Options{DialOptions: dial, Agent: name, Replicas: 3, Dir: t.TempDir()}))
	}
	first := agent("n1")
	all := eventstest.MakeN(t, "app", events.RecoveryStep, 2)
	publish(t, first, all[0])
	drained(t, first)
	stream, err := first.stream.find(t.Context())
	check(t, err)
	_, err = stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "mine"})
	check(t, err)

	// An agent of an earlier release asks for three replicas. Later servers refuse that.
	three := stream.CachedInfo().Config
	three.Replicas = 3
	_, err = first.js.UpdateStream(t.Context(), three)
	t.Logf("server %s, three replicas: %v", first.nc.ConnectedServerVersion(), err)
	for _, name := range []string{"n2", "n3"} {
		if got := agent(name).Status().Replicas; got != 1 {
			t.Errorf("%s finds %d replicas", name, got)
		}
	}

	reconnected := first.nextConnection()
	stop()
	installedServer(t, addr, dir)
	until(t, "the agent is connected again", func() bool {
		select {
		case <-reconnected:
			return true
		default:
			return false
		}
	})
	publish(t, first, all[1])
	drained(t, first)
	mine, err := first.js.Consumer(t.Context(), events.Stream("app"), "mine")
	check(t, err)
	var got []string
	for range all {
		m, err := mine.Next(jetstream.FetchMaxWait(patience))
		check(t, err)
		got = append(got, m.Headers().Get(jetstream.MsgIDHeader))
	}
	if d := cmp.Diff(ids(all), got); d != "" {
		t.Errorf("events (-want +got):\n%s", d)
	}
}
