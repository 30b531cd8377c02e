package nodes_test

import (
	"bytes"
	"context"
	"strings"
	"sync"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// paused is a command that stands still when it has written certain words to standard error.
type paused struct {
	words            string
	reached, resumed chan struct{}
	once             sync.Once
	said             bytes.Buffer
}

func (p *paused) Write(text []byte) (int, error) {
	if strings.Contains(string(text), p.words) {
		p.once.Do(func() { close(p.reached) })
		<-p.resumed
	}
	return p.said.Write(text)
}

// pauseAt runs a command until it says these words. finish lets it go on, and checks its exit code and output.
func (l *lab) pauseAt(ctx context.Context, words string, args ...string) (finish func(code int, output string)) {
	l.Helper()
	p := &paused{words: words, reached: make(chan struct{}), resumed: make(chan struct{})}
	resume := sync.OnceFunc(func() { close(p.resumed) })
	l.Cleanup(resume)
	var out bytes.Buffer
	ended := make(chan int, 1)
	go func() { ended <- l.runWith(ctx, "", &out, p, args) }()
	select {
	case <-p.reached:
	case code := <-ended:
		l.Fatalf("healer node %v: exit code %d before it said %q\n%s%s", args, code, words, &out, &p.said)
	}
	return func(code int, output string) {
		l.Helper()
		resume()
		if got := <-ended; got != code || !strings.Contains(out.String(), output) {
			l.Fatalf("healer node %v: exit code %d, want %d and %q\n%s%s", args, got, code, output, &out, &p.said)
		}
	}
}

// Agents take the same lock and leave the same marks as the first command here.
func TestCommandsJoinARunningReadmission(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLabOf(t, localpg.Options{Schema: []string{`CREATE TABLE t (id int PRIMARY KEY)`}})
	const waiting = "waiting up to"
	ctx, forced := t.Context(), []string{"readmit", "n1", "--force", "--yes"}

	// A question that nobody answers holds up no other run.
	unanswered := l.pauseAt(ctx, "This cannot be undone", "readmit", "n1", "--force")
	first := l.pauseAt(ctx, "n1: survey", forced...)
	unanswered(1, "")
	l.fails("healer recovery cancel", "readmit", "n1", "--yes", "--catch-up-limit", "1s")
	readmit := l.pauseAt(ctx, waiting, "readmit", "n1", "--yes", "-o", "json")
	rebuild := l.pauseAt(ctx, waiting, "rebuild", "n1", "--yes")
	add := l.pauseAt(ctx, waiting, "add", "n1", "--yes")
	first(0, "")
	readmit(0, `"joined": true`)
	rebuild(0, "n1 was already rejoined by an agent or another command")
	add(0, "n1 is a node of the mesh already")

	// If the other run fails, the command does the work.
	doomed, interrupt := context.WithCancel(ctx)
	first = l.pauseAt(doomed, "n1: survey", forced...)
	l.Exec("n2", "INSERT INTO t VALUES (1)")
	readmit = l.pauseAt(ctx, waiting, "readmit", "n1", "--yes", "-o", "json")
	interrupt()
	first(1, "")
	readmit(0, `"verified": true`)
	if got := l.Text("n1", "SELECT count(*)::text FROM t"); got != "1" {
		t.Errorf("n1 has %s rows, not the one that n2 has written", got)
	}
}
