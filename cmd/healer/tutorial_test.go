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

// commands returns what a reader types: each pipeline, also in the body of a loop, and each command that && or ; joins to one.
// What is quoted, such as the command for ssh, is an argument.
func commands(script string) (all []string) {
	script = strings.NewReplacer("\\\n", " ", "|\n", "| ").Replace(script)
	script = regexp.MustCompile(`"[^"]*"|'[^']*'`).ReplaceAllString(script, "TEXT")
	for _, c := range regexp.MustCompile(`\n|;|&&`).Split(script, -1) {
		c = strings.TrimSpace(c)
		if !regexp.MustCompile(`^(|for .*|do|do sleep \d+|done)$`).MatchString(c) {
			all = append(all, c)
		}
	}
	return all
}

func TestTutorialIsShort(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/tutorial.md")
	if err != nil {
		t.Fatal(err)
	}
	setUp, _, found := strings.Cut(string(page), "\n## Change a password")
	typed := commands(blocks([]byte(setUp), "sh"))
	t.Logf("%d commands:\n%s", len(typed), strings.Join(typed, "\n"))
	if !found || len(typed) == 0 || len(typed) > 15 {
		t.Error("want 15 commands at most from one server to three nodes")
	}
}

// The tutorial's commands run as they are written, none fails, and they print what it shows. Only ssh, scp and systemctl are
// stand-ins.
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
	if said, err := isolated(t.Context(), "setpriv", "ip", "link", "add", "lan", "type", "bridge").CombinedOutput(); err != nil {
		pgtest.Needs(t, "root, namespaces, util-linux and iproute2", fmt.Errorf("%w: %s", err, said))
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
	must(os.WriteFile(dir+"/page.sh", []byte(blocks(page, "sh")), 0o600))
	must(os.WriteFile(dir+"/application.sql", []byte(blocks(page, "sql")), 0o600))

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
	if complaint := regexp.MustCompile(`(?m)^.*(ERROR|WARNING):.*`).Find(said); complaint != nil {
		t.Errorf("a server has complained: %s", complaint)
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
