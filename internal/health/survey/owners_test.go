package survey_test

import (
	"slices"
	"strings"
	"testing"

	"healer/config"
	"healer/internal/health"
	"healer/internal/health/survey"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/workflow/workflowtest"
)

func TestOwnersWhoCouldGetHealersRights(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := workflowtest.With(t.Context(), t, localpg.Options{Tables: []string{"t"}})
	l.Exec("n1", `CREATE ROLE app LOGIN; CREATE ROLE reader LOGIN; GRANT CREATE ON SCHEMA public TO app;
		CREATE ROLE shop; CREATE SCHEMA AUTHORIZATION shop;
		CREATE FUNCTION f(int) RETURNS bool RETURN true; ALTER FUNCTION f OWNER TO app; ALTER TABLE t ADD CHECK (f(id))`)
	l.Config.Schema.Heal = config.HealSchema
	warnings := func() (out []string) {
		facts := survey.Survey{Config: l.Config, Engine: l.Engine, Servers: l.Servers}.Read(t.Context(), l.Engine.ObserveAll(t.Context()))
		l.Must(facts.Servers["n1"].Err)
		for _, f := range health.Examine(facts) {
			if f.Code == "owner_code" || f.Code == "schema_superuser" || f.Code == "schema_trust" {
				out = append(out, f.Node+" "+f.Code+f.Detail[strings.LastIndex(f.Detail, ":"):])
			}
		}
		slices.Sort(out)
		return out
	}
	want := []string{" schema_trust: shop", "n1 owner_code: table public.t runs function public.f(integer) with the privileges of whoever reads or writes it", "n1 schema_superuser: app"}
	if got := warnings(); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	l.Config.Schema.Trust = []string{"app", "shop"}
	if got := warnings(); len(got) > 0 {
		t.Errorf("with trust: %q", got)
	}
	l.Config.Schema = config.Schema{Trust: []string{"app"}}
	if got := warnings(); len(got) > 0 {
		t.Errorf("where no schema is healed: %q", got)
	}
}
