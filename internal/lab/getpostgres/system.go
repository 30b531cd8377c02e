package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"

	"healer/internal/lab/conda"
	"healer/internal/lab/localpg"
)

// system is the machine's own PostgreSQL and package manager.
type system struct {
	find    func() (localpg.Installation, error)
	offered func(ctx context.Context) string             // the package of a server that is new enough, if there is one
	install func(ctx context.Context, name string) error // nil for a user who may not
}

func thisSystem() system {
	s := system{find: func() (localpg.Installation, error) { return localpg.Find(0) }, offered: aptOffers}
	if os.Geteuid() == 0 {
		s.install = aptInstall
	}
	return s
}

// server returns a server that is installed, or that the system has a package of. Its error is
// one line: why the pinned servers cannot be had, and what to install.
func (s system) server(ctx context.Context, why error) (localpg.Installation, error) {
	if inst, err := s.find(); err == nil {
		return inst, nil
	}
	name := s.offered(ctx)
	if name == "" || s.install == nil {
		what := "PostgreSQL 16 or later"
		if errors.Is(why, conda.ErrNoAddress) {
			what = "micromamba, mamba or conda, or " + what
		}
		if name != "" {
			what += ": as root, apt-get install " + name
		}
		return localpg.Installation{}, fmt.Errorf("%w: install %s", why, what)
	}
	if err := s.install(ctx, name); err != nil {
		return localpg.Installation{}, fmt.Errorf("apt-get install %s: %w", name, err)
	}
	return s.find()
}

var candidate = regexp.MustCompile(`(?m)^ +Candidate: \d`)

func aptOffers(ctx context.Context) string {
	for _, major := range []string{"18", "17", "16"} {
		name := "postgresql-" + major
		// Anchored, because apt takes a name that it does not know for a pattern.
		policy := exec.CommandContext(ctx, "apt-cache", "policy", "^"+name+"$")
		policy.Env = append(os.Environ(), "LC_ALL=C")
		if out, err := policy.Output(); err == nil && candidate.Match(out) {
			return name
		}
	}
	return ""
}

// aptInstall runs in the root of the checkout, as make does.
func aptInstall(ctx context.Context, name string) error {
	cmd := exec.CommandContext(ctx, "tools/apt-install.sh", name)
	cmd.Stderr = os.Stderr
	return cmd.Run()
}
