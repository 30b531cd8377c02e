// Package conda unpacks pinned packages of conda-forge, which are built for all Linux
// distributions. It knows no address: Locate takes that from the user's own conda client.
//
// It promises that
//
//   - a package is unpacked only if it has the hash that the list names;
//   - nothing is written outside the directory that the caller gives;
//   - files are as a package manager would leave them: the prefix that they were built
//     with is replaced by the one that they will run at.
//
// It solves no dependencies: the list has every package. It runs no scripts of packages.
package conda

import (
	"bufio"
	"fmt"
	"path"
	"regexp"
	"strings"
)

// Package is one entry of a list.
type Package struct {
	Channel string
	File    string // in the channel, such as "linux-64/openssl-3.6.5-h781a0a9_0.conda"
	SHA256  string // in hexadecimal digits
}

// Name is the package's file name, such as "openssl-3.6.5-h781a0a9_0.conda".
func (p Package) Name() string { return path.Base(p.File) }

var entry = regexp.MustCompile(`^(\w[\w-]*)/(\w[\w-]*/\w[\w.+!-]*)#sha256:([[:xdigit:]]{64})$`)

// ParseList reads a list of packages, one a line: channel/platform/file#sha256:hash. Empty
// lines and those that begin with # are skipped.
func ParseList(text string) ([]Package, error) {
	var packages []Package
	lines := bufio.NewScanner(strings.NewReader(text))
	for n := 1; lines.Scan(); n++ {
		line := strings.TrimSpace(lines.Text())
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		parts := entry.FindStringSubmatch(line)
		if parts == nil {
			return nil, fmt.Errorf("list of packages, line %d: %q is not channel/platform/file#sha256:<64 digits>", n, line)
		}
		packages = append(packages, Package{Channel: parts[1], File: parts[2], SHA256: strings.ToLower(parts[3])})
	}
	if err := lines.Err(); err != nil {
		return nil, fmt.Errorf("list of packages: %w", err)
	}
	return packages, nil
}
