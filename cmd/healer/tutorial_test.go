package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// blocks joins the page's code blocks of one language.
func blocks(page []byte, language string) string {
	var all strings.Builder
	for _, m := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllSubmatch(page, -1) {
		all.Write(m[1])
	}
	return all.String()
}

// isolated is a command in namespaces of its own: nothing that it starts is seen outside, or outlives it.
func isolated(ctx context.Context, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, "unshare", append([]string{"--net", "--ipc", "--pid", "--mount-proc", "--kill-child"}, args...)...)
}

// The tutorial's commands run as they are written, and print what it shows. Only ssh, scp and systemctl are stand-ins.
func TestTutorial(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	page, err := os.ReadFile("../../docs/tutorial.md")
	must(err)
	script := blocks(page, "sh")
	if n := len(regexp.MustCompile(`(?m)(^ *|until |do )healer `).FindAllString(script, -1)); n > 15 {
		t.Errorf("%d commands of Healer, want 15 at most", n)
	}
	if said, err := isolated(t.Context(), "setpriv", "ip", "link", "add", "lan", "type", "bridge").CombinedOutput(); err != nil {
		t.Skipf("the tutorial's hosts need root, namespaces, util-linux and iproute2: %v: %s", err, said)
	}

	programs, err := localpg.Prepare(t.Context(), 0)
	must(err)
	dir, remove, err := localpg.TempDir(t.Context(), "healer-tutorial-", func(string) {})
	must(err)
	t.Cleanup(remove)
	self, err := os.Executable()
	must(err)
	unit, err := filepath.Abs("../../deploy/package/healer-agent.service")
	must(err)
	must(exec.Command("install", "-D", self, dir+"/bin/healer").Run())
	must(os.WriteFile(dir+"/page.sh", []byte(script), 0o600))

	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	defer cancel()
	cmd := isolated(ctx, "bash", "testdata/tutorial/hosts.sh")
	cmd.Env = []string{"W=" + dir, "HOME=" + dir, "UNIT=" + unit, fmt.Sprintf("PATH=%s/bin:%s:%s", dir, programs.BinDir, os.Getenv("PATH"))}
	said, err := cmd.CombinedOutput()
	t.Logf("%s", said)
	if err != nil {
		logs, _ := exec.Command("sh", "-c", `tail -n 25 "$0"/db?/agent.log`, dir).CombinedOutput()
		t.Fatalf("%v\n%s", err, logs)
	}
	rest := slices.Collect(strings.Lines(string(said)))
	for want := range strings.Lines(blocks(page, "text")) {
		at := slices.Index(rest, want)
		if at < 0 {
			t.Errorf("the output lacks %q", want)
		}
		rest = rest[at+1:]
	}
}
