// Command manual copies the manual of a release from the current checkout into a directory: its pages, and everything that they
// link to, each at its path in the repository so that the relative links resolve. It fails if a link leads to nothing that git
// tracks.
package main

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: manual DIRECTORY")
		os.Exit(2)
	}
	if err := run(".", os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(checkout, into string) error {
	list := exec.Command("git", "ls-files", "-z") //nolint:noctx // it ends by itself
	list.Dir, list.Stderr = checkout, os.Stderr
	tracked, err := list.Output()
	if err != nil {
		return fmt.Errorf("list the files of %s: %w", checkout, err)
	}
	m := manual{from: os.DirFS(checkout), tracked: strings.Split(string(tracked), "\x00"), files: map[string][]byte{}}
	// These belong to a release even if no page links to them.
	if err := m.add("README.md", "docs", "events/schema", "deploy/prometheus/alerts.yaml", "deploy/grafana/healer.json"); err != nil {
		return err
	}
	return m.write(into)
}

type manual struct {
	from    fs.FS
	tracked []string
	// files holds the content of each file that was added, by its path.
	files map[string][]byte
}

// add adds files or directories, and what their pages link to.
func (m manual) add(targets ...string) error {
	var problems []error
	for _, target := range targets {
		files := m.filesOf(target)
		if len(files) == 0 {
			problems = append(problems, fmt.Errorf("the repository has no %s to package", target))
		}
		for _, file := range files {
			problems = append(problems, m.addFile(file))
		}
	}
	return errors.Join(problems...)
}

// filesOf returns the file of that name, or the files below a directory except for its Go code and test data.
func (m manual) filesOf(target string) (files []string) {
	for _, file := range m.tracked {
		rest, below := strings.CutPrefix(file, target+"/")
		if file == target || below && path.Ext(rest) != ".go" && !slices.Contains(strings.Split(rest, "/"), "testdata") {
			files = append(files, file)
		}
	}
	return files
}

func (m manual) addFile(file string) error {
	if _, added := m.files[file]; added {
		return nil
	}
	content, err := fs.ReadFile(m.from, file)
	if err != nil {
		return err
	}
	m.files[file] = content
	if path.Ext(file) != ".md" {
		return nil
	}
	if err := m.add(linksOf(file, string(content))...); err != nil {
		return fmt.Errorf("links of %s: %w", file, err)
	}
	return nil
}

// link matches the targets of inline links and pictures, of link definitions, and of links and pictures in HTML.
var link = regexp.MustCompile(`(?m)(?:\]\(\s*|^\[[^\]^]+\]: +|<(?:a|img) [^>]*(?:href|src)=")([^)"\s]+)`)

// linksOf returns the paths in the repository that a page links to.
func linksOf(page, text string) (targets []string) {
	for _, found := range link.FindAllStringSubmatch(text, -1) {
		switch to, err := url.Parse(found[1]); {
		case err != nil, to.Host == "" && path.IsAbs(to.Path): // it cannot resolve in a package, and is reported as it was written
			targets = append(targets, found[1])
		case to.Scheme == "" && to.Host == "" && to.Path != "":
			targets = append(targets, path.Join(path.Dir(page), to.Path))
		}
	}
	return targets
}

func (m manual) write(into string) error {
	for _, file := range slices.Sorted(maps.Keys(m.files)) {
		to := filepath.Join(into, file)
		if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil { //nolint:gosec // every user may read the manual
			return err
		}
		if err := os.WriteFile(to, m.files[file], 0o644); err != nil { //nolint:gosec // as above
			return err
		}
	}
	return nil
}
