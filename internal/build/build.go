// Package build has the version of this binary. It imports only the standard library.
package build

import (
	"cmp"
	_ "embed"
	"runtime"
	"runtime/debug"
	"strings"
)

//go:embed VERSION
var release string

// Info describes a binary.
type Info struct {
	// Version is the release, such as v1.2.3.
	Version string `json:"version"`
	// Revision is the commit; empty if the build was not made in a checkout. Modified is true if
	// that had uncommitted changes.
	Revision string `json:"revision,omitempty"`
	Modified bool   `json:"modified,omitempty"`
	// Go is the toolchain, Platform the operating system and architecture.
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

// Read describes this binary. A version set by the linker takes precedence over the file VERSION.
func Read(stamped string) Info {
	info := Info{Version: stamped, Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
	if b, ok := debug.ReadBuildInfo(); ok {
		info.fill(b)
	}
	info.Version = cmp.Or(info.Version, strings.TrimSpace(release))
	return info
}

func (i *Info) fill(b *debug.BuildInfo) {
	for _, s := range b.Settings {
		switch s.Key {
		case "vcs.revision":
			i.Revision = s.Value
		case "vcs.modified":
			i.Modified = s.Value == "true"
		}
	}
}

// String is version, revision and toolchain in one line.
func (i Info) String() string {
	s := i.Version
	if i.Revision != "" {
		s += " (" + i.Revision[:min(12, len(i.Revision))]
		if i.Modified {
			s += ", modified"
		}
		s += ")"
	}
	return s + " " + i.Go + " " + i.Platform
}
