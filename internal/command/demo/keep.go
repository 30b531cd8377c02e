package demo

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
)

// keep leaves the cluster to the user until ctx ends. The user kills and starts nodes through a named pipe, so that
// servers and agents remain children of the demo: they run as the right user, and end with it however it ends.
func (r *run) keep(ctx context.Context, out io.Writer) error {
	path := filepath.Join(r.dir, "control")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		return fmt.Errorf("create %s: %w", path, err)
	}
	// Without a writer of its own, the pipe would end with the first echo.
	pipe, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = pipe.Close() })
	r.howToPlay(out, path)
	for requests := bufio.NewReader(pipe); ; {
		request, err := requests.ReadString('\n')
		if errors.Is(err, os.ErrClosed) { // at the end of ctx
			return nil
		}
		if err != nil {
			return err
		}
		request = strings.TrimSpace(request)
		if err := r.obey(ctx, request); err != nil {
			fmt.Fprintf(out, "%q failed: %v\n", request, err)
			continue
		}
		fmt.Fprintf(out, "%s: done\n", request)
	}
}

func (r *run) obey(ctx context.Context, request string) error {
	for _, node := range r.opts.names() {
		switch request {
		case "kill " + node:
			return r.cluster.KillNode(ctx, node)
		case "start " + node:
			return r.cluster.StartNode(ctx, node)
		}
	}
	return fmt.Errorf("it must be kill or start, and one of %v", r.opts.names())
}

func (r *run) howToPlay(out io.Writer, pipe string) {
	fmt.Fprintf(out, "\nthe cluster runs on; Ctrl-C ends it and removes %s\n\nconnect to any node:\n", r.dir)
	for _, n := range r.opts.names() {
		fmt.Fprintf(out, "  %s  psql %q   log %s\n", n, r.cluster.Addr(n).DSN, r.cluster.Agent(n).Log())
	}
	fmt.Fprintln(out, "point an application at one of them:")
	for _, s := range r.cluster.Mesh.Nodes() {
		url := fmt.Sprintf("postgresql://postgres@%s/%s?sslmode=disable", s.Addr(), r.cluster.Mesh.Database())
		fmt.Fprintf(out, "  %s  export DATABASE_URL=%s\n", s.Name(), shellWord(url))
	}
	fmt.Fprintf(out, "open the console of any agent; the token for its buttons is in %s:\n", r.tokenFile())
	for _, n := range r.opts.names() {
		fmt.Fprintf(out, "  %s  http://%s/\n", n, r.cluster.Addr(n).API)
	}
	fmt.Fprintln(out, "in another terminal, kill the server and the agent of any node, start them again, and watch:")
	fmt.Fprintf(out, "  echo kill %s > %s\n", r.opts.Kill, shellWord(pipe))
	fmt.Fprintf(out, "  echo start %s > %s\n", r.opts.Kill, shellWord(pipe))
	fmt.Fprintf(out, "  %s status --config %s\n", shellWord(r.opts.Program), shellWord(r.cluster.Path()))
}

// shellWord quotes a text if a shell would change it.
func shellWord(s string) string {
	if regexp.MustCompile(`^[\w./-]+$`).MatchString(s) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
