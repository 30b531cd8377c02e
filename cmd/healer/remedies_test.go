package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// arguments matches flags and their values; X stands for what is not a literal.
const arguments = `(?:X| --[a-z-]+| [A-Z]+\b| ?%(?:\[\d\])?[sv])*`

var (
	command     = regexp.MustCompile(`healer (?:verify|recovery run|repairs undo|node (?:drop|rebuild|readmit))` + arguments)
	destructive = regexp.MustCompile(`--repair|--rows|(?:undo|drop|rebuild|readmit) `)
)

// People paste remedies. So a command in a message that overwrites or deletes data has --dry-run; only the
// help of a command shows it without.
func TestRemediesAreDryRuns(t *testing.T) {
	t.Parallel()
	found := 0
	check := func(where, text string) {
		for _, c := range command.FindAllString(text, -1) {
			found++
			if destructive.MatchString(c) && !strings.Contains(c, "--dry-run") {
				t.Errorf("%s: %q lacks --dry-run", where, c)
			}
		}
	}
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (d.Name() == "lab" || d.Name() == "testdata" || d.Name()[0] == '.' && d.Name() != ".."):
			return fs.SkipDir
		case strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go"):
			return eachText(path, check)
		case strings.HasSuffix(path, ".js") || d.Name() == "alerts.yaml":
			text, err := os.ReadFile(path)
			check(path, string(text))
			return err
		}
		return nil
	})
	if err != nil || found < 20 {
		t.Errorf("%d commands were found: %v", found, err)
	}
}

// eachText visits the strings of a Go file, joined where the code joins them.
func eachText(path string, visit func(where, text string)) error {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	var look func(ast.Node) bool
	look = func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.KeyValueExpr:
			key, ok := n.Key.(*ast.Ident)
			return !ok || key.Name != "Example" && key.Name != "Long"
		case *ast.BasicLit, *ast.BinaryExpr:
			visit(files.Position(n.Pos()).String(), joined(n, look))
			return false
		}
		return true
	}
	ast.Inspect(file, look)
	return nil
}

func joined(n ast.Node, look func(ast.Node) bool) string {
	switch n := n.(type) {
	case *ast.BasicLit:
		text, _ := strconv.Unquote(n.Value) // a number is no text
		return text
	case *ast.BinaryExpr:
		return joined(n.X, look) + joined(n.Y, look)
	}
	ast.Inspect(n, look)
	return "X"
}
