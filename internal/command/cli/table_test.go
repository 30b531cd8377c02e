package cli

import "testing"

func TestErrorOfSeveralLinesStaysInItsColumn(t *testing.T) {
	t.Parallel()
	var p page
	p.table([]string{"NODE", "READABLE", "READY"}, [][]cell{words("n1", "failed:\n\trefused", "no")})
	const want = `
NODE  READABLE         READY
n1    failed: refused  no
`
	if got := p.b.String(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
