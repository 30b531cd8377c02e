// Command headers rejects an if or a switch whose header begins with anything but a declaration by :=, because a reader who looks
// for the condition overlooks a change of state there. It checks all Go files in the given directories, whatever their build tags.
//
// golangci-lint could do this only with ruleguard, whose rules need a module in the product's go.mod.
package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(dirs []string) error {
	if len(dirs) == 0 {
		return errors.New("usage: headers DIRECTORY [DIRECTORY ...]")
	}
	var found []error
	for _, dir := range dirs {
		entries, err := os.ReadDir(dir)
		found = append(found, err)
		for _, e := range entries {
			if !e.IsDir() && filepath.Ext(e.Name()) == ".go" {
				found = append(found, check(filepath.Join(dir, e.Name())))
			}
		}
	}
	return errors.Join(found...)
}

// check returns an error with a line for each offending header in a file.
func check(path string) error {
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, path, nil, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	var found []error
	for n := range ast.Preorder(file) {
		if first := initOf(n); first != nil && !declares(first) {
			found = append(found, fmt.Errorf("%s: only := may precede the condition: move this statement before the if or switch", positions.Position(first.Pos())))
		}
	}
	return errors.Join(found...)
}

// initOf returns the statement before the semicolon in the header of an if or a switch; nil if there is none.
func initOf(n ast.Node) ast.Stmt {
	switch n := n.(type) {
	case *ast.IfStmt:
		return n.Init
	case *ast.SwitchStmt:
		return n.Init
	case *ast.TypeSwitchStmt:
		return n.Init
	}
	return nil
}

func declares(s ast.Stmt) bool {
	assignment, ok := s.(*ast.AssignStmt)
	return ok && assignment.Tok == token.DEFINE
}
