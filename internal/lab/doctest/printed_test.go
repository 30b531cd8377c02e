package doctest

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// releasedPaths returns the paths that the programs, alert rules and schemas of releases 0.1 to 0.7 print. Each page is now
// a signpost: a line with a link, and another under a heading for each section that has gone elsewhere.
func releasedPaths() []string {
	return []string{
		"docs/chaos.md",
		"docs/choosing.md#unsent-commits",
		"docs/clients.md",
		"docs/configuration.md",
		"docs/configuration.md#example",
		"docs/configuration.md#hooks",
		"docs/configuration.md#profile",
		"docs/configuration.md#writers",
		"docs/deployment.md#a-second-database",
		"docs/detection.md",
		"docs/detection.md#flapping",
		"docs/detection.md#witnesses",
		"docs/engines.md",
		"docs/events.md",
		"docs/failover.md",
		"docs/install.md#a-second-database",
		"docs/install.md#upgrade",
		"docs/migrations.md",
		"docs/migrations.md#switch-it-on",
		"docs/nodes.md#a-long-absence",
		"docs/nodes.md#from-a-single-server",
		"docs/operations.md",
		"docs/operations.md#upgrade",
		"docs/privileges.md",
		"docs/protocol.md#what-no-survivor-has",
		"docs/quorum.md",
		"docs/quorum.md#a-setting-of-your-own",
		"docs/quorum.md#go-on-without-a-quorum",
		"docs/quorum.md#pglogical-and-spock",
		"docs/quorum.md#what-is-not-covered",
		"docs/quorum.md#where-it-is-not-offered",
		"docs/roles.md",
		"docs/roles.md#what-a-failover-loses",
		"docs/security.md",
		"docs/security.md#owners-of-tables",
		"docs/security.md#renew-certificates",
		"docs/security.md#replace-secrets",
		"docs/sequences.md#rows-with-one-number",
		"docs/sequences.md#with-one-writer",
		"docs/troubleshooting.md",
		"docs/troubleshooting.md#changing-a-row-on-one-node",
		"docs/troubleshooting.md#when-a-recovery-leaves-a-node-out",
		"docs/upgrades.md",
		"docs/verify.md",
	}
}

func TestReleasedPathsLeadSomewhere(t *testing.T) {
	for _, printed := range releasedPaths() {
		page, heading, _ := strings.Cut(printed, "#")
		signpost := readPage(t, page)
		moved := link.FindStringSubmatch(signpost)
		if moved == nil || !strings.HasPrefix(signpost, "Moved to ") {
			t.Errorf("%s is no signpost: write the page in one of the folders", page)
			continue
		}
		target := readPage(t, path.Join("docs", moved[1]))
		if heading != "" && !headings(signpost)[heading] && !headings(target)[heading] {
			t.Errorf("releases print %s, but %s has no such heading", printed, moved[1])
		}
	}
}

// TestSourceNamesPresentPages covers the messages and comments of this release. It leaves out the installed SQL, whose
// text is stored on the servers.
func TestSourceNamesPresentPages(t *testing.T) {
	named := regexp.MustCompile(`\bdocs/[a-z0-9/-]+\.md(#[a-z0-9-]+)?`)
	found := 0
	err := fs.WalkDir(os.DirFS(root), ".", func(file string, d fs.DirEntry, err error) error {
		switch {
		case err != nil, file == ".":
			return err
		case d.IsDir() && (d.Name()[0] == '.' || slices.Contains([]string{"bin", "dist", "testdata"}, d.Name())):
			return fs.SkipDir
		case strings.HasSuffix(file, "_test.go"), !slices.Contains([]string{".go", ".txt", ".yaml", ".sh"}, path.Ext(file)):
			return nil
		}
		for _, name := range named.FindAllString(readPage(t, file), -1) {
			found++
			page, heading, _ := strings.Cut(name, "#")
			if path.Dir(page) == "docs" && page != "docs/README.md" {
				t.Errorf("%s names %s, which has moved", file, name)
				continue
			}
			text := readPage(t, page)
			if heading != "" && !headings(text)[heading] {
				t.Errorf("%s names %s: there is no such heading", file, name)
			}
		}
		return nil
	})
	if err != nil || found == 0 {
		t.Fatalf("%d pages are named; error %v", found, err)
	}
}
