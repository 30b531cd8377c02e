package localpg

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"healer/internal/lab/conda"
	"healer/topology"
)

// fakeInstallation makes a bin directory whose postgres prints a version.
func fakeInstallation(t *testing.T, version string) string {
	t.Helper()
	bin := filepath.Join(t.TempDir(), "bin")
	must(t, os.MkdirAll(bin, 0o755))
	script := "#!/bin/sh\necho 'postgres (PostgreSQL) " + version + "'\n"
	for _, name := range []string{"postgres", "initdb"} {
		must(t, os.WriteFile(filepath.Join(bin, name), []byte(script), 0o755))
	}
	return bin
}

// fakePackages unpacks nothing but two programs.
func fakePackages(_ context.Context, _, dir, _ string) error {
	bin := filepath.Join(dir, "bin")
	if err := os.Mkdir(bin, 0o755); err != nil {
		return err
	}
	for _, name := range []string{"postgres", "initdb"} {
		if err := os.WriteFile(filepath.Join(bin, name), nil, 0o755); err != nil {
			return err
		}
	}
	return nil
}

// elsewhere changes to an empty directory, with nothing on PATH and nothing installed.
func elsewhere(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	for _, open := range []string{filepath.Dir(dir), dir} { // to the servers' user as well
		must(t, os.Chmod(open, 0o755))
	}
	t.Chdir(dir)
	t.Setenv("PATH", t.TempDir())
	t.Setenv(EnvBinDir, "")
	t.Setenv(EnvCache, filepath.Join(dir, "cache"))
	return dir
}

func TestFind(t *testing.T) {
	t.Run("what was installed, and the newest when none is asked for", func(t *testing.T) {
		elsewhere(t)
		installed := map[string]string{}
		must(t, Install(limit(t), fakePackages, func(version, dir string) { installed[version] = filepath.Join(dir, "bin") }))
		if len(installed) != len(majors()) {
			t.Fatalf("installed %v, want one of each of %v", installed, majors())
		}
		for _, major := range append(majors(), 0) {
			inst, err := Find(major)
			must(t, err)
			if inst.BinDir != installed[inst.Version] || inst.Major != cmp.Or(major, majors()[0]) {
				t.Errorf("PostgreSQL %d: found %+v, want one of %v", major, inst, installed)
			}
		}
	})
	t.Run("the environment's choice goes first", func(t *testing.T) {
		top := elsewhere(t)
		must(t, Install(limit(t), fakePackages, func(string, string) {}))
		bin := fakeInstallation(t, "16.3 (Debian 16.3-1)")
		t.Setenv(EnvBinDir, filepath.Join(top, "missing")+":"+bin)
		inst, err := Find(0)
		must(t, err)
		if inst.BinDir != bin || inst.Version != "16.3" || inst.Major != 16 {
			t.Errorf("found %+v, want %s", inst, bin)
		}
	})
	t.Run("on PATH, by version", func(t *testing.T) {
		elsewhere(t)
		old, good := fakeInstallation(t, "15.18"), fakeInstallation(t, "99.1")
		t.Setenv("PATH", old+":"+good)
		inst, err := Find(99)
		must(t, err)
		if inst.BinDir != good {
			t.Errorf("found %s, want %s", inst.BinDir, good)
		}
	})
}

func TestFindErrorNamesDirectoriesAndRemedy(t *testing.T) {
	top := elsewhere(t)
	t.Setenv(EnvBinDir, filepath.Join(top, "mine"))
	_, err := Find(98)
	var fault *topology.Fault
	if !errors.As(err, &fault) || fault.Code != "postgres_not_found" {
		t.Fatalf("error %v, want postgres_not_found", err)
	}
	for _, want := range []string{"PostgreSQL 98", filepath.Join(top, "mine"), "make postgres", EnvBinDir} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q is not in: %v", want, err)
		}
	}
}

func TestFindRefusesReleasesWithoutOriginNone(t *testing.T) {
	_, err := Find(15)
	var fault *topology.Fault
	if !errors.As(err, &fault) || fault.Code != "postgres_too_old" {
		t.Fatalf("error %v, want postgres_too_old", err)
	}
}

func TestInstallLeavesOwnServersAlone(t *testing.T) {
	elsewhere(t)
	bin := fakeInstallation(t, "17.2")
	t.Setenv(EnvBinDir, bin)
	var got string
	unpack := func(context.Context, string, string, string) error { return errors.New("nothing is to be unpacked") }
	must(t, Install(limit(t), unpack, func(_, dir string) { got = dir }))
	if got != bin {
		t.Errorf("reported %q, want %q", got, bin)
	}
}

// A list that names a host does not parse.
func TestListsHaveChannelFileAndChecksum(t *testing.T) {
	for _, major := range majors() {
		p, _ := packagedServer(major)
		if list, err := conda.ParseList(p.list); err != nil || len(list) == 0 {
			t.Errorf("PostgreSQL %d: %d packages, %v", major, len(list), err)
		}
	}
}
