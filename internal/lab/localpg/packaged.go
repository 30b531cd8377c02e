package localpg

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
)

// packages has a list for each major release: the server and all that it needs, from
// conda-forge. To renew one, let a solver choose and write down what it chose:
//
//	micromamba create -p /tmp/new -c conda-forge postgresql=18
//	jq -r '"conda-forge/\(.subdir)/\(.fn)#sha256:\(.sha256)"' /tmp/new/conda-meta/*.json > packages/18.txt
//
//go:embed packages/*.txt
var packages embed.FS

var packagedVersion = regexp.MustCompile(`/postgresql-([0-9.]+)-`)

// packaged is a server that `make postgres` installs.
type packaged struct {
	major   int
	version string
	list    string
}

func packagedServer(major int) (packaged, bool) {
	list, err := packages.ReadFile(fmt.Sprintf("packages/%d.txt", major))
	if err != nil {
		return packaged{}, false
	}
	match := packagedVersion.FindSubmatch(list)
	if match == nil {
		return packaged{}, false
	}
	return packaged{major: major, version: string(match[1]), list: string(list)}, true
}

// entry is the name in the cache; another list is another entry.
func (p packaged) entry() string {
	return fmt.Sprintf("install-%s-%s", p.version, shortHash(p.list))
}

// installation finds the server in the cache. It runs nothing: whether the cache is to be
// trusted is seen when it is opened.
func (p packaged) installation() (Installation, error) {
	root := filepath.Join(cacheDir(), p.entry())
	inst := Installation{Major: p.major, Version: p.version, BinDir: filepath.Join(root, "bin"), root: root}
	if _, err := os.Stat(inst.program("postgres")); err != nil {
		return Installation{}, err
	}
	return inst, nil
}

// ErrNoPackages says that Install has nothing for this kind of machine.
var ErrNoPackages = errors.New("the pinned servers are for Linux on x86-64")

// Unpack fills dir with the packages of a list. dir is moved to prefix before anything in
// it runs.
type Unpack func(ctx context.Context, list, dir, prefix string) error

// Install puts a server of each major release into the cache, where Find sees it, and
// calls done for each, also for those that were there. Who names other servers in
// HEALER_PG_BINDIR gets those.
func Install(ctx context.Context, unpack Unpack, done func(version, dir string)) error {
	if os.Getenv(EnvBinDir) != "" {
		inst, err := find(ctx, 0)
		if err == nil {
			done(inst.Version, inst.BinDir)
		}
		return err
	}
	if runtime.GOOS != "linux" || runtime.GOARCH != "amd64" {
		return fmt.Errorf("%w, and this is %s/%s", ErrNoPackages, runtime.GOOS, runtime.GOARCH)
	}
	acc, err := serverAccount()
	if err != nil {
		return err
	}
	c, err := openCache(acc)
	if err != nil {
		return err
	}
	for _, major := range majors() {
		p, ok := packagedServer(major)
		if !ok {
			return fmt.Errorf("there is no list of packages for PostgreSQL %d", major)
		}
		prefix := filepath.Join(c.dir, p.entry())
		dir, err := c.entry(ctx, p.entry(), func(dir string) error { return unpack(ctx, p.list, dir, prefix) })
		if err != nil {
			return err
		}
		done(p.version, dir)
	}
	return nil
}
