package doctest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// codeShape is what a code looks like. It excludes SQLSTATEs, which PostgreSQL documents.
var codeShape = regexp.MustCompile(`^[a-z][a-z_]*[a-z]$`)

// scan finds the codes in the module's source. A code is a constant string that is
//   - the argument of codes.New, or the value of a field named Code,
//   - the argument for a parameter that is named code or is used as such a value, or
//   - a constant that is named Code... or Finding..., or has one of the types in isCodeType.
type scan struct {
	positions *token.FileSet
	files     []*ast.File
	// constants has the values of each constant, by "package.Name". Packages in different folders may have one name.
	constants map[string][]ast.Expr
	// parameters has the index of the code among a function's parameters, by "package.function".
	parameters map[string]int
	// found has one place in the source for each code.
	found map[string]string
}

// codesInSource returns the codes of the product, each with a place that uses it.
func codesInSource(t *testing.T) map[string]string {
	t.Helper()
	s := scan{positions: token.NewFileSet(), constants: map[string][]ast.Expr{}, parameters: map[string]int{}, found: map[string]string{}}
	if err := filepath.WalkDir(root, s.parse); err != nil {
		t.Fatal(err)
	}
	for _, pass := range []func(pkg string, n ast.Node){s.declarations, s.uses} {
		for _, f := range s.files {
			for n := range ast.Preorder(f) {
				pass(f.Name.Name, n)
			}
		}
	}
	return s.found
}

// parse reads the Go files of the product, without those of tests and tools.
func (s *scan) parse(path string, d fs.DirEntry, err error) error {
	switch {
	case err != nil:
		return err
	case d.IsDir() && path != root && (d.Name()[0] == '.' || slices.Contains([]string{"lab", "tools", "testdata", "enginetest"}, d.Name())):
		return fs.SkipDir
	case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
		return nil
	}
	f, err := parser.ParseFile(s.positions, path, nil, parser.SkipObjectResolution)
	s.files = append(s.files, f)
	return err
}

// declarations records the constants, and the functions that take a code.
func (s *scan) declarations(pkg string, n ast.Node) {
	switch n := n.(type) {
	case *ast.ValueSpec:
		for i, value := range n.Values {
			name := pkg + "." + n.Names[i].Name
			s.constants[name] = append(s.constants[name], value)
		}
	case *ast.TypeSpec:
		if fields, ok := n.Type.(*ast.StructType); ok { // a literal without field names is like a call
			s.function(pkg+"."+n.Name.Name, fields.Fields, n)
		}
	case *ast.FuncDecl:
		s.function(pkg+"."+n.Name.Name, n.Type.Params, n)
	case *ast.AssignStmt:
		if f, ok := n.Rhs[0].(*ast.FuncLit); ok {
			s.function(s.inFile(n.Lhs[0]), f.Type.Params, f)
		}
	}
}

// function records which of the parameters is a code, if any.
func (s *scan) function(name string, parameters *ast.FieldList, whole ast.Node) {
	codes := []string{"code"}
	for n := range ast.Preorder(whole) {
		if field, ok := n.(*ast.KeyValueExpr); ok && lastName(field.Key) == "Code" {
			codes = append(codes, lastName(field.Value))
		}
		if call, ok := n.(*ast.CallExpr); ok && qualified("", call.Fun) == "codes.New" {
			codes = append(codes, lastName(call.Args[0]))
		}
	}
	i := 0
	for _, group := range parameters.List {
		for _, parameter := range group.Names {
			if slices.Contains(codes, parameter.Name) && lastName(group.Type) == "string" {
				s.parameters[name] = i
			}
			i++
		}
	}
}

// uses records the codes in one node of the syntax tree.
func (s *scan) uses(pkg string, n ast.Node) {
	switch n := n.(type) {
	case *ast.KeyValueExpr:
		if lastName(n.Key) == "Code" {
			s.record(pkg, n.Value)
		}
	case *ast.AssignStmt:
		for i, value := range n.Rhs {
			if strings.EqualFold(lastName(n.Lhs[i]), "code") {
				s.record(pkg, value)
			}
		}
	case *ast.ValueSpec:
		for i, value := range n.Values {
			if name := n.Names[i].Name; isCodeType(pkg, n.Type) || strings.HasPrefix(name, "Code") || strings.HasPrefix(name, "Finding") {
				s.record(pkg, value)
			}
		}
	case *ast.CallExpr:
		s.call(pkg, n.Fun, n.Args)
	case *ast.CompositeLit:
		s.call(pkg, n.Type, n.Elts)
	}
}

// call records the code among the arguments, if the callee takes one.
func (s *scan) call(pkg string, callee ast.Expr, args []ast.Expr) {
	if callee == nil { // an element of a composite literal
		return
	}
	for _, name := range []string{qualified(pkg, callee), pkg + "." + lastName(callee), s.inFile(callee)} { // function, method, closure
		if i, ok := s.parameters[name]; ok && i < len(args) {
			s.record(pkg, args[i])
		}
	}
}

// isCodeType reports whether all constants of a type are codes.
func isCodeType(pkg string, typ ast.Expr) bool {
	return slices.Contains([]string{"planner.Reason", "topology.CauseKind", "gossip.Reason", "detector.Condition"}, qualified(pkg, typ))
}

// record adds the value of e, if it is a literal, a constant or a conversion of one.
func (s *scan) record(pkg string, e ast.Expr) {
	switch e := e.(type) {
	case *ast.BasicLit:
		if code, _ := strconv.Unquote(e.Value); codeShape.MatchString(code) {
			s.found[code] = s.positions.Position(e.Pos()).String()
		}
	case *ast.CallExpr:
		if lastName(e.Fun) == "string" {
			s.record(pkg, e.Args[0])
		}
	case *ast.Ident, *ast.SelectorExpr:
		name := qualified(pkg, e)
		home, _, _ := strings.Cut(name, ".")
		for _, value := range s.constants[name] {
			s.record(home, value)
		}
	}
}

// inFile returns the name of a closure, qualified by its file.
func (s *scan) inFile(e ast.Expr) string { return s.positions.File(e.Pos()).Name() + ":" + lastName(e) }

// qualified returns "package.Name" for a name that is used in package pkg.
func qualified(pkg string, e ast.Expr) string {
	if selector, ok := e.(*ast.SelectorExpr); ok {
		pkg = lastName(selector.X)
	}
	return pkg + "." + lastName(e)
}

// lastName returns b for both b and a.b, and "" for any other expression.
func lastName(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	}
	return ""
}
