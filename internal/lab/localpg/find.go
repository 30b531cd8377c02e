package localpg

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"healer/topology"
)

// majors are the releases that Find looks for, newest first.
func majors() []int { return []int{18, 17, 16} }

// oldestMajor is the first release whose subscriptions support origin = none, without
// which changes circulate in a mesh for ever.
const oldestMajor = 16

// EnvBinDir names the environment variable that lists directories with PostgreSQL's
// programs, separated like PATH; they take precedence over all others.
const EnvBinDir = "HEALER_PG_BINDIR"

// Installation is one set of PostgreSQL programs.
type Installation struct {
	Major   int
	Version string // as the programs report it, such as "18.4"
	BinDir  string // holds postgres and initdb

	// root holds bin, lib and share where those lie together; else empty.
	root string
}

// Find returns the installation of a major version, or for 0 the newest of 16
// and above. It looks, in this order, at the directories of HEALER_PG_BINDIR, at
// what Install put into the cache, at PATH and at where the packages of Debian and of Red Hat
// put them. The error is a *topology.Fault that names all of them.
func Find(major int) (Installation, error) { return find(context.Background(), major) }

func find(ctx context.Context, major int) (Installation, error) {
	if major != 0 && major < oldestMajor {
		return Installation{}, topology.Faultf(topology.Permanent, "postgres_too_old",
			"PostgreSQL %d cannot form a mesh: origin = none needs %d", major, oldestMajor)
	}
	wanted := majors()
	if major != 0 {
		wanted = []int{major}
	}
	var looked []string
	best := Installation{}
	for _, place := range places(wanted) {
		looked = append(looked, place.dir)
		inst, err := place.read(ctx)
		if err != nil || inst.Major < oldestMajor || (major != 0 && inst.Major != major) {
			continue
		}
		if place.chosen || major != 0 {
			return inst, nil
		}
		if inst.Major > best.Major {
			best = inst
		}
	}
	if best.Major != 0 {
		return best, nil
	}
	what := "PostgreSQL 16 or above"
	if major != 0 {
		what = fmt.Sprintf("PostgreSQL %d", major)
	}
	return Installation{}, &topology.Fault{
		Class: topology.Permanent, Code: "postgres_not_found",
		Hint: "run `make postgres`, or name the directory of your own postgres and initdb in " + EnvBinDir,
		Err:  fmt.Errorf("%s was not found in any of:\n  %s", what, strings.Join(looked, "\n  ")),
	}
}

// place is a directory that may hold PostgreSQL's programs.
type place struct {
	dir    string
	read   func(ctx context.Context) (Installation, error)
	chosen bool // the operator named it: it takes precedence over a newer one elsewhere
}

func places(wanted []int) []place {
	var all []place
	add := func(dir string, chosen bool) {
		read := func(ctx context.Context) (Installation, error) { return readBinDir(ctx, dir) }
		all = append(all, place{dir: dir, read: read, chosen: chosen})
	}
	for _, dir := range filepath.SplitList(os.Getenv(EnvBinDir)) {
		add(dir, true)
	}
	for _, major := range wanted {
		if p, ok := packagedServer(major); ok {
			read := func(context.Context) (Installation, error) { return p.installation() }
			all = append(all, place{dir: filepath.Join(cacheDir(), p.entry()), read: read})
		}
	}
	for _, dir := range filepath.SplitList(os.Getenv("PATH")) {
		if _, err := os.Stat(filepath.Join(dir, "postgres")); err == nil {
			add(dir, false)
		}
	}
	for _, major := range wanted {
		add(fmt.Sprintf("/usr/lib/postgresql/%d/bin", major), false)
		add(fmt.Sprintf("/usr/pgsql-%d/bin", major), false)
	}
	return all
}

// versionLimit limits how long a program may take to print its version: a program called
// postgres on PATH may be anything.
const versionLimit = 10 * time.Second

var versionPattern = regexp.MustCompile(`\(PostgreSQL\) ((\d+)\S*)`)

// readBinDir runs postgres --version.
func readBinDir(ctx context.Context, dir string) (Installation, error) {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return Installation{}, err
	}
	for _, program := range []string{"postgres", "initdb"} {
		if _, err := os.Stat(filepath.Join(dir, program)); err != nil {
			return Installation{}, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, versionLimit)
	defer cancel()
	out, err := exec.CommandContext(ctx, filepath.Join(dir, "postgres"), "--version").Output()
	if err != nil {
		return Installation{}, fmt.Errorf("postgres --version in %s: %w", dir, err)
	}
	match := versionPattern.FindSubmatch(out)
	if match == nil {
		return Installation{}, fmt.Errorf("postgres --version in %s: %q", dir, out)
	}
	major, err := strconv.Atoi(string(match[2]))
	if err != nil {
		return Installation{}, err
	}
	return Installation{Major: major, Version: string(match[1]), BinDir: dir, root: commonRoot(dir)}, nil
}

// commonRoot returns the directory above bin when lib and share are there too, so that
// copying it copies the installation.
func commonRoot(binDir string) string {
	root := filepath.Dir(binDir)
	for _, part := range []string{"lib", "share"} {
		if info, err := os.Stat(filepath.Join(root, part)); err != nil || !info.IsDir() || root == "/usr" {
			return ""
		}
	}
	return root
}

// program returns the path of one of the installation's programs.
func (i Installation) program(name string) string { return filepath.Join(i.BinDir, name) }
