package member

import "testing"

func TestFirstError(t *testing.T) {
	const cause = "pg_dump: error: query failed: ERROR:  permission denied for table t"
	for stderr, want := range map[string]string{
		"pg_dump: warning: circular keys\n" + cause + "\npg_dump: detail: Query was: LOCK TABLE t\n": cause,
		"pg_dump: Fehler: keine Berechtigung\n":                                                      "pg_dump: Fehler: keine Berechtigung",
	} {
		if got := firstError(stderr); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
