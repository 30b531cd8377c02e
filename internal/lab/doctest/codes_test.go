package doctest

import (
	"maps"
	"regexp"
	"slices"
	"testing"

	"healer/internal/codes"
)

// TestCodesAreRegistered checks that the registry declares every code in the source, and no other.
func TestCodesAreRegistered(t *testing.T) {
	source := codesInSource(t)
	// The scan misses codes that are put together at run time or are part of a sentence, and the values of
	// conflict.Reason that mean a problem.
	for _, code := range []string{
		"nats_tls", "mode_auto", "view_stale", "takeover_slow",
		"time_unknown", "deletion_unknown", "same_write", "shared_sequence", "sum_unknown",
	} {
		source[code] = "listed in this test"
	}
	registered := registeredCodes(t)
	for _, code := range slices.Sorted(maps.Keys(source)) {
		if registered[code] == nil {
			t.Errorf("internal/codes/registry has no entry for %s (%s)", code, source[code])
		}
	}
	for _, code := range slices.Sorted(maps.Keys(registered)) {
		if source[code] == "" {
			t.Errorf("internal/codes/registry has an entry for %s, which the source does not use", code)
		}
	}
}

// TestEntriesAreComplete checks that each code has a cause and a fix, and that no field is silently ignored.
func TestEntriesAreComplete(t *testing.T) {
	registered := registeredCodes(t)
	field := regexp.MustCompile(`(?m)^(code|also|like|meaning|status|remedy|advice):`)
	above := ""
	for _, paragraph := range codes.Paragraphs() {
		want := func(holds bool, what string) {
			if !holds {
				t.Errorf("want %s in:\n%s", what, paragraph)
			}
		}
		e := codes.Parse(paragraph)
		want(len(field.FindAllString(paragraph, -1)) == len(e), "code or also first, and only known fields, each once")
		want(slices.Contains([]string{"", "degraded", "critical"}, e["status"]), "a known status")
		if e["also"] != "" {
			want(registered[e["also"]] != nil, "a code that is declared elsewhere")
			want(e["status"] == "" && e["remedy"] == "", "neither status nor remedy")
		}
		if e["like"] != "" {
			want(e["like"] == above, "like: "+above)
			want(e["meaning"] == "" && e["advice"] == "", "neither meaning nor advice")
			continue
		}
		if e != nil {
			want(e["meaning"] != "" && fix(e) != "", "a meaning, and a remedy or advice")
		}
		above = codeOf(e)
	}
}

// registeredCodes returns the entry that declares each code.
func registeredCodes(t *testing.T) map[string]codes.Entry {
	t.Helper()
	registered := map[string]codes.Entry{}
	for _, paragraph := range codes.Paragraphs() {
		if e := codes.Parse(paragraph); e["code"] != "" {
			if registered[e["code"]] != nil {
				t.Errorf("%s is declared twice", e["code"])
			}
			registered[e["code"]] = e
		}
	}
	return registered
}
