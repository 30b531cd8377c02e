package natsbus

import (
	"bufio"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats.go/jetstream"

	"healer/events"
	"healer/events/eventstest"
	"healer/internal/file/tlsfile"
	"healer/internal/lab/localpg/pgtest"
)

func goExample(t *testing.T) []string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "subscriber")
	out, err := exec.CommandContext(t.Context(), "go", "build", "-trimpath", "-o", program, "healer/examples/subscriber-go").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return []string{program}
}

func jsExample(t *testing.T) []string {
	t.Helper()
	const dir = "../../examples/subscriber-js"
	node, err := exec.LookPath("node")
	pgtest.Needs(t, "Node.js (make packages)", err)
	_, err = os.Stat(dir + "/node_modules/@nats-io/jetstream")
	pgtest.Needs(t, "NATS' JavaScript client (make packages)", err)
	return []string{node, dir + "/subscriber.mjs"}
}

// runExample starts a subscriber with the readers' token, connected to the first server. printed returns the ids that it has
// printed.
func runExample(t *testing.T, m *mesh, command []string, token, ca string) (printed func() []string) {
	t.Helper()
	var urls []string
	for _, o := range m.opts {
		urls = append(urls, "tls://"+o.Client)
	}
	cmd := exec.CommandContext(t.Context(), command[0], append(command[1:], events.Stream("app"), "example")...)
	cmd.Env = append(os.Environ(), "NATS_URL="+strings.Join(urls, ","), "NATS_TOKEN="+token, "NATS_CA="+ca)
	cmd.Stderr = t.Output()
	out, err := cmd.StdoutPipe()
	check(t, err)
	check(t, cmd.Start())
	var mu sync.Mutex
	var seen []string
	var reading sync.WaitGroup
	reading.Go(func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			id, _, _ := strings.Cut(lines.Text(), " ")
			mu.Lock()
			seen = append(seen, id)
			mu.Unlock()
		}
	})
	t.Cleanup(func() {
		reading.Wait()
		_ = cmd.Wait() // the end of the test has killed it
	})
	return func() []string {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(seen)
	}
}

// lead makes the first server the leader of what the subject of a step-down names. leader reads the current one.
func lead(t *testing.T, b *Bus, stepDown string, leader func() *jetstream.ClusterInfo) {
	t.Helper()
	until(t, "n1 leads", func() bool {
		if now := leader(); now != nil && now.Leader == "n1" {
			return true
		}
		_, _ = b.nc.Request(stepDown, []byte(`{"placement":{"preferred":"n1"}}`), apiTimeout) // repeated until it has worked
		return false
	})
}

// The subscribers in examples/ lose their server, which also leads the stream and their consumer. It either dies, or falls
// silent like a host that has vanished.
func TestExamplesSurviveTheLossOfTheirNode(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	for language, example := range map[string]func(*testing.T) []string{"Go": goExample, "JavaScript": jsExample} {
		for fault, signal := range map[string]syscall.Signal{"killed": syscall.SIGKILL, "silent": syscall.SIGSTOP} {
			t.Run(language+" "+fault, func(t *testing.T) {
				t.Parallel()
				survives(t, example(t), signal)
			})
		}
	}
}

func survives(t *testing.T, command []string, signal syscall.Signal) {
	token, look := secretIn(t, "secret"), secretIn(t, "look")
	ca, cert, key := certificates(t) // for an IP address, and no name
	files := tlsfile.Files{Cert: cert, Key: key, CA: ca}
	source, err := tlsfile.Open(files)
	check(t, err)
	encoded, err := json.Marshal(files)
	check(t, err)
	m := withAuth(t, 3, func(int) Authentication { return Authentication{TokenFile: token, ReaderTokenFile: look, TLS: source} })
	victim, _ := spawn(t, m, 0, serverFiles+"="+string(encoded))
	check(t, m.start(1))
	check(t, m.start(2))
	o := busOptions(t, m, 1, "app")
	o.InProcess = m.servers[1]
	agent := connect(t, o)
	until(t, "three replicas", func() bool { return agent.Status().StreamReady && agent.Status().Replicas == 3 })
	all := eventstest.MakeN(t, "app", events.RecoveryStep, 20)
	publish(t, agent, all[:5]...)
	drained(t, agent)
	printed := runExample(t, m, command, "look", ca)
	until(t, "the first events are printed", func() bool { return len(printed()) >= 5 })

	stream := events.Stream("app")
	lead(t, agent, jsAPI+"STREAM.LEADER.STEPDOWN."+stream, func() *jetstream.ClusterInfo {
		st, err := agent.stream.find(t.Context())
		if err != nil {
			return nil
		}
		return st.CachedInfo().Cluster
	})
	lead(t, agent, consumerAPI+"LEADER.STEPDOWN."+stream+".example", func() *jetstream.ClusterInfo {
		c, err := agent.js.Consumer(t.Context(), stream, "example")
		if err != nil {
			return nil
		}
		return c.CachedInfo().Cluster
	})
	publish(t, agent, all[5:10]...)
	check(t, victim.Signal(signal))
	publish(t, agent, all[10:]...)
	until(t, "the last event is printed", func() bool { return slices.Contains(printed(), all[len(all)-1].ID) })
	if d := cmp.Diff(ids(all), printed()); d != "" {
		t.Errorf("events (-want +got):\n%s", d)
	}
}
