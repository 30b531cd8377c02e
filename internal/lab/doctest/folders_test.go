package doctest

import (
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
)

// TestFoldersFormNoCircle holds folders to the rule that the compiler has for packages.
func TestFoldersFormNoCircle(t *testing.T) {
	imports := importsOfFolders(t)
	if imports["cmd"]["internal/agent"] == "" {
		t.Fatal("the program's imports were not found")
	}
	done := map[string]bool{}
	var visit func(folder string, above, reasons []string)
	visit = func(folder string, above, reasons []string) {
		if i := slices.Index(above, folder); i >= 0 {
			t.Errorf("%s depends on itself:\n%s", folder, strings.Join(reasons[i:], "\n"))
			return
		}
		if done[folder] {
			return
		}
		done[folder] = true
		for _, next := range slices.Sorted(maps.Keys(imports[folder])) {
			visit(next, append(above, folder), append(reasons, imports[folder][next]))
		}
	}
	for _, folder := range slices.Sorted(maps.Keys(imports)) {
		visit(folder, nil, nil)
	}
}

// importsOfFolders returns, for each folder and each other one that it depends on, an import that shows it.
func importsOfFolders(t *testing.T) map[string]map[string]string {
	t.Helper()
	imports := map[string]map[string]string{}
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil, name == ".":
			return err
		case d.IsDir() && (d.Name()[0] == '.' || d.Name() == "testdata"):
			return fs.SkipDir
		case path.Ext(name) != ".go", isTestCode(name):
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), path.Join(root, name), nil, parser.ImportsOnly)
		if err != nil {
			return err
		}
		from := folderOf(name)
		if imports[from] == nil {
			imports[from] = map[string]string{}
		}
		for _, spec := range file.Imports {
			pkg, ours := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), "healer/")
			if ours && folderOf(pkg) != from {
				imports[from][folderOf(pkg)] = name + " imports " + pkg
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return imports
}

// isTestCode includes the contract suite of the engines: its tests are in ordinary files so that each dialect can
// run them.
func isTestCode(name string) bool {
	return strings.HasSuffix(name, "_test.go") || path.Dir(name) == "postgres/enginetest"
}

// folderOf returns the top-level folder of a path, or the one directly below internal.
func folderOf(name string) string {
	parts := strings.Split(name, "/")
	if parts[0] == "internal" {
		return path.Join(parts[:2]...)
	}
	return parts[0]
}
