package cli

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/charmbracelet/x/ansi"
	"golang.org/x/sys/unix"

	"healer/api"
	"healer/internal/command/escape"
	"healer/topology"
)

const (
	longWhy = "rows (id)=(1) of n1 and (id)=(2) of n2 in public.users have the same (mail); all other rows are replicated"
	choose  = "healer link heal --keep n1 --dry-run"
)

func wordyReport() report {
	s := api.Status{
		Cluster: "app", Agent: "n1", Mode: "auto", Version: "v1.2.3", State: api.Critical,
		Reasons: []string{"n2: needs your decision (duplicate_undecided): " + longWhy},
		Nodes: []api.Node{{Name: "n2", Life: api.LifeSuspected, Findings: []topology.Finding{{
			Code: "table_unpublished", Detail: "rows are written to public.coupons, which no node publishes",
			Remedy: "on each node: ALTER PUBLICATION mesh ADD TABLE public.coupons; or list the table under schema.local",
		}}}},
		Refusals: []api.Refusal{{
			Subject: "n2", Reason: "duplicate_undecided", Why: longWhy,
			Remedy: "to keep both, give one of the rows another value on the node that wrote it; or choose whose rows stay: " + choose,
		}},
		Last: &api.Recovery{Kind: "recovery", Node: "n3", State: api.RecoveryFailed, Error: longWhy, Hint: longWhy},
	}
	return report{Status: &s}
}

func TestStatusFitsTheTerminal(t *testing.T) {
	t.Parallel()
	for _, width := range []int{60, 80, 120} {
		text := onTerminal(t, width, func(w io.Writer) error { return App{}.statusTable(escape.All(w), wordyReport()) })
		t.Log("\n" + text)
		for line := range strings.SplitSeq(text, "\r\n") {
			if ansi.StringWidth(line) > width {
				t.Errorf("wider than %d: %q", width, line)
			}
		}
		for _, want := range []string{choose, "ALTER PUBLICATION mesh ADD TABLE public.coupons;", "QUESTION ABOUT", "how to answer: to keep both"} {
			if !strings.Contains(text, want) {
				t.Errorf("at width %d no line has %q", width, want)
			}
		}
	}
}

// Scripts grep the status for the words of one reason or one row.
func TestStatusIsNotWrappedInAPipe(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	if err := (App{Environ: []string{"COLUMNS=60"}}).statusTable(&out, wordyReport()); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"(duplicate_undecided): " + longWhy + "\n", "duplicate_undecided  " + longWhy + "  to keep both"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no line has %q:\n%s", want, &out)
		}
	}
}

// onTerminal returns what write prints on a pseudo-terminal of that width.
func onTerminal(t *testing.T, width int, write func(io.Writer) error) string {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	must(err)
	defer screen.Close()
	fd := int(screen.Fd())
	must(unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0))
	must(unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: uint16(width)}))
	n, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	must(err)
	tty, err := os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|unix.O_NOCTTY, 0)
	must(err)
	must(write(tty)) // the text is smaller than the terminal's buffer
	must(tty.Close())
	text, _ := io.ReadAll(screen) // it ends with EIO, because the other side is closed
	return string(text)
}
