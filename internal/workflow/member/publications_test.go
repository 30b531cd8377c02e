package member

import (
	"strings"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
)

// A view stands in for pg_publication of PostgreSQL 19.
func TestDefinitionsKeepExceptionsAndSequences(t *testing.T) {
	t.Parallel()
	server := pgtest.Server(t, localpg.ServerOptions{Database: "app"})
	_, err := server.Exec(t.Context(), `CREATE TABLE a (); CREATE TABLE b ();
		CREATE PUBLICATION listed FOR TABLE a; CREATE PUBLICATION most FOR TABLE a, b;
		CREATE PUBLICATION tables FOR ALL TABLES; CREATE PUBLICATION everything FOR ALL TABLES;
		CREATE PUBLICATION sequences; CREATE PUBLICATION empty;
		UPDATE pg_publication SET puballtables = true WHERE pubname = 'most';
		CREATE VIEW later AS SELECT *, pubname IN ('sequences', 'everything') AS puballsequences FROM pg_publication`)
	if err != nil {
		t.Fatal(err)
	}
	s, err := postgres.Open("n1", server.DSN())
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	sql := strings.Replace(definitionsSQL, "FROM pg_publication p", "FROM public.later p", 1)
	for name, want := range map[string]string{
		"empty":      "",
		"listed":     " FOR TABLE ONLY public.a",
		"tables":     " FOR ALL TABLES",
		"most":       " FOR ALL TABLES EXCEPT (TABLE ONLY public.a, TABLE ONLY public.b)",
		"sequences":  " FOR ALL SEQUENCES",
		"everything": " FOR ALL SEQUENCES, ALL TABLES",
	} {
		var got map[string]string
		err := s.JSON(t.Context(), &got, sql, []string{name})
		if err != nil || !strings.HasPrefix(got[name], "CREATE PUBLICATION "+name+want+" WITH") {
			t.Errorf("got %q, %v; want%s", got[name], err, want)
		}
	}
}
