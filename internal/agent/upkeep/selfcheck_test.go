package upkeep

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"healer/internal/agent/periodic"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
)

func TestARotatedPasswordIsMissedAndThenUsed(t *testing.T) {
	t.Parallel()
	server := pgtest.Server(t, localpg.ServerOptions{Database: "app", Scram: true})
	passfile := filepath.Join(t.TempDir(), "pgpass")
	exec := func(sql string) {
		if _, err := server.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	write := func(password string) {
		if err := os.WriteFile(passfile, []byte("*:*:*:healer:"+password+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	exec("CREATE ROLE healer LOGIN PASSWORD 'first'")
	write("first")
	s, err := postgres.Open("n2", fmt.Sprintf("host=127.0.0.1 port=%d dbname=app user=healer passfile=%s", server.Port(), passfile))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	exec("ALTER ROLE healer PASSWORD 'second'")
	if f := CheckLogin(t.Context(), "n1", s); f == nil || !strings.Contains(f.Error(), "password authentication failed") {
		t.Errorf("with the old password: %+v", f)
	}
	write("second")
	if f := CheckLogin(t.Context(), "n1", s); f != nil {
		t.Errorf("with the new password: %+v", f)
	}
	if _, err := s.Clock(t.Context()); err != nil {
		t.Errorf("the pool: %v", err)
	}
	if err := server.Stop(t.Context(), localpg.Fast); err != nil {
		t.Fatal(err)
	}
	if f := CheckLogin(t.Context(), "n1", s); f != nil {
		t.Errorf("a server that is down: %+v", f)
	}
}

func TestADirectoryThatCannotBeWrittenIsNamed(t *testing.T) {
	t.Parallel()
	checks := periodic.Runner{Log: slog.New(slog.DiscardHandler)}
	dir := filepath.Join(t.TempDir(), "data")
	checks.Note("disk", CheckDisk("n1", dir))
	if got := checks.Findings(); len(got) != 1 || !strings.Contains(got[0].Detail, dir) {
		t.Errorf("without the directory: %+v", got)
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	checks.Note("disk", CheckDisk("n1", dir))
	if left, _ := os.ReadDir(dir); len(left)+len(checks.Findings()) > 0 {
		t.Errorf("with it: files %v, findings %+v", left, checks.Findings())
	}
}
