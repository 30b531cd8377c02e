package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"healer/events"
)

// maxLines is more than a subscriber prints in a run, so that reading its output never waits.
const maxLines = 1 << 16

// subscriber is a running example.
type subscriber struct {
	cmd   *exec.Cmd
	lines chan line
}

// line is a printed event, with the time of its arrival.
type line struct {
	text string
	at   time.Time
}

// start runs an example, which connects to the first of the servers.
func start(ctx context.Context, command, urls []string, consumer string) (*subscriber, error) {
	cmd := exec.CommandContext(ctx, command[0], append(command[1:], events.Stream(clusterName), consumer)...)
	cmd.Env = append(os.Environ(), "NATS_URL="+strings.Join(urls, ","), "NATS_TOKEN=", "NATS_CA=")
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	s := &subscriber{cmd: cmd, lines: make(chan line, maxLines)}
	go func() {
		defer close(s.lines)
		for printed := bufio.NewScanner(out); printed.Scan(); {
			s.lines <- line{printed.Text(), time.Now()}
		}
	}()
	return s, nil
}

// await returns when the next line with this text has arrived. The end of the context of start ends the wait.
func (s *subscriber) await(text string) (time.Time, error) {
	for l := range s.lines {
		if strings.Contains(l.text, text) {
			return l.at, nil
		}
	}
	return time.Time{}, fmt.Errorf("%s has ended without printing %q; the JavaScript example needs `make packages`", s.cmd, text)
}

func (s *subscriber) stop() {
	_ = s.cmd.Process.Kill() // fails if it has ended
	_ = s.cmd.Wait()
}
