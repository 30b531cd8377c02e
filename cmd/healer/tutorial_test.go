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
func blocks(page, language string) string {
	var all strings.Builder
	for _, m := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(page, -1) {
		all.WriteString(m[1])
	}
	return all.String()
}

// isolated is a command in namespaces of its own: nothing that it starts is seen outside, or outlives it.
func isolated(ctx context.Context, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, "unshare", append([]string{"--net", "--ipc", "--pid", "--mount-proc", "--kill-child"}, args...)...)
}

// commands returns what a reader types: each pipeline, also in the body of a loop, and each command that && or ; joins
// to one, also in the quotes after ssh.
func commands(script string) (all []string) {
	script = strings.NewReplacer("\\\n", " ", "|\n", "| ").Replace(script)

	for _, c := range regexp.MustCompile(`\n|;|&&`).Split(script, -1) {
		c = strings.TrimSpace(c)
		if !regexp.MustCompile(`^(|for .*|do|do sleep \d+|done)$`).MatchString(c) {
			all = append(all, c)
		}
	}
	return all
}

func manualPage(t *testing.T, name string) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}

// tutorialSetUp returns the tutorial up to the healthy cluster.
func tutorialSetUp(t *testing.T) string {
	t.Helper()
	setUp, _, found := strings.Cut(manualPage(t, "start/tutorial.md"), "\n## Write on all nodes")
	if !found {
		t.Fatal("the tutorial lacks the heading that ends its set-up")
	}
	return setUp
}

func TestTutorialIsShort(t *testing.T) {
	t.Parallel()
	typed := commands(blocks(tutorialSetUp(t), "sh"))
	t.Logf("%d commands:\n%s", len(typed), strings.Join(typed, "\n"))
	if len(typed) == 0 || len(typed) > 15 {
		t.Error("want 15 commands at most from one server to three nodes")
	}
}

func TestTutorial(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	followPage(t, manualPage(t, "start/tutorial.md"))
}

func TestTutorialWithOneWriterAndRestore(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	page := manualPage(t, "start/one-writer.md")
	initCommand := regexp.MustCompile(`(?m)^healer init .*\\\n.*\n`)
	setUp := initCommand.ReplaceAllLiteralString(tutorialSetUp(t), initCommand.FindString(page))
	followPage(t, setUp+initCommand.ReplaceAllString(page, "")+manualPage(t, "operating/restores.md"))
}

// followPage checks that a page's commands run as they are written, that none fails, and that they print what it shows,
// where "..." stands for any text and N for a positive number. Only ssh, scp and systemctl are stand-ins.
func followPage(t *testing.T, page string) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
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
	wildcards := strings.NewReplacer(`\.\.\.`, ".*", " N ", ` [1-9]\d* `)
	for want := range strings.Lines(blocks(page, "text")) {
		pattern := wildcards.Replace(regexp.QuoteMeta(want))
		at := slices.IndexFunc(rest, regexp.MustCompile("^"+pattern).MatchString)
		if at < 0 {
			t.Errorf("the output lacks %q", want)
		}
		rest = rest[at+1:]
	}
}
