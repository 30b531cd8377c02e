package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"healer/internal/lab/conda"
	"healer/internal/lab/localpg"
)

func TestWithoutThePinnedServers(t *testing.T) {
	for name, c := range map[string]struct {
		why             error
		installed, root bool
		offered         string
		installs, says  string
	}{
		"an installed server":  {installed: true, root: true, offered: "postgresql-17"},
		"the system's package": {root: true, offered: "postgresql-17", installs: "postgresql-17"},
		"a user who may not":   {why: conda.ErrNoAddress, offered: "postgresql-17", says: "apt-get install postgresql-17"},
		"nothing":              {why: conda.ErrNoAddress, root: true, says: "install micromamba, mamba or conda, or PostgreSQL 16 or later"},
		"another processor":    {why: localpg.ErrNoPackages, says: "install PostgreSQL 16 or later"},
	} {
		t.Run(name, func(t *testing.T) {
			var installs string
			s := system{
				offered: func(context.Context) string { return c.offered },
				find: func() (localpg.Installation, error) {
					if c.installed || installs != "" {
						return localpg.Installation{Major: 17}, nil
					}
					return localpg.Installation{}, errors.New("not in\nany of these")
				},
			}
			if c.root {
				s.install = func(_ context.Context, name string) error { installs = name; return nil }
			}
			inst, err := s.server(t.Context(), c.why)
			if installs != c.installs {
				t.Errorf("installed %q, want %q", installs, c.installs)
			}
			if c.says == "" && (err != nil || inst.Major != 17) {
				t.Errorf("%+v, %v", inst, err)
			}
			if c.says != "" && (err == nil || !strings.HasSuffix(err.Error(), c.says) || strings.Contains(err.Error(), "\n")) {
				t.Errorf("error %q, want one line that ends with %q", err, c.says)
			}
		})
	}
}

func TestAptOffersTheNewestThatItHas(t *testing.T) {
	bin := t.TempDir()
	t.Setenv("PATH", bin)
	if got := aptOffers(t.Context()); got != "" {
		t.Errorf("without apt: %q", got)
	}
	script := "#!/bin/sh\ncase $2 in *18*) echo '  Candidate: (none)';; *) echo '  Candidate: 17.6-1';; esac\n"
	if err := os.WriteFile(filepath.Join(bin, "apt-cache"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	if got := aptOffers(t.Context()); got != "postgresql-17" {
		t.Errorf("offered %q", got)
	}
}
