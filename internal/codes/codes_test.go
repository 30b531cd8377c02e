package codes

import (
	"errors"
	"io"
	"reflect"
	"testing"

	"healer/topology"
)

func TestProblemHasTheStandingRemedyUnlessGivenAnother(t *testing.T) {
	standing := "use the server's own port in the node's dsn"
	equal(t, &topology.Fault{Code: "pooler", Node: "n1", Hint: standing, Err: io.EOF},
		New("pooler").On("n1").Wrap(io.EOF))
	equal(t, topology.Finding{Code: "pooler", Detail: "port 6432", Remedy: "use 5432", Blocking: true},
		New("pooler").Unready(true).Remedyf("use %d", 5432).Findingf("port %d", 6432))
	equal(t, Report{Node: "n1", Code: "pooler", Severity: "info", Detail: "port 6432", Remedy: standing},
		New("pooler").On("n1").Reportf("info", "port %d", 6432))
	equal(t, "", New("pooler").Remedy("").Wrap(io.EOF).Hint)
	equal(t, "", New("57P03").Wrap(io.EOF).Hint)
}

func TestErrorKeepsItsClassAndCause(t *testing.T) {
	err := New("network").Transient().Errorf("reading: %w", io.EOF)
	equal(t, true, errors.Is(err, io.EOF))
	equal(t, topology.Transient, topology.ClassOf(err))
	equal(t, topology.Conflict, topology.ClassOf(New("lock_held").Conflict().Wrap(err)))
}

func TestParse(t *testing.T) {
	equal(t, nil, Parse("Note: this is Markdown"))
	equal(t, Entry{"code": "a", "remedy": "run: this, then: that"},
		Parse("code:    a\nremedy:  run: this,\n         then: that"))
}

func TestEffectOnTheStatus(t *testing.T) {
	equal(t, true, Critical("no_quorum"))
	equal(t, true, Degrades("clock"))
	equal(t, false, Critical("clock"))
	equal(t, false, Degrades("no_profile"))
}

func equal[T any](t *testing.T, want, got T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %#v, want %#v", got, want)
	}
}
