package main

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

const module = "github.com/boursemq/bourse"

// source reads declarations from the source files. Unlike an import, that reaches comments, unexported names and the nested modules.
type source struct {
	root, goroot string
	fset         *token.FileSet
	packages     map[string]*types.Package
	files        map[*types.Package][]*ast.File
}

func newSource(root string) (*source, error) {
	goroot, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return nil, fmt.Errorf("go env GOROOT: %w", err)
	}
	return &source{
		root: root, goroot: strings.TrimSpace(string(goroot)), fset: token.NewFileSet(),
		packages: map[string]*types.Package{}, files: map[*types.Package][]*ast.File{},
	}, nil
}

// Import implements types.Importer. It loads only what constants need, and so ignores type errors. A constant that has one fails in value.
func (s *source) Import(name string) (*types.Package, error) {
	if pkg := s.packages[name]; pkg != nil {
		return pkg, nil
	}
	dir := filepath.Join(s.goroot, "src", name)
	if rest, ok := strings.CutPrefix(name, module); ok {
		dir = filepath.Join(s.root, rest)
	} else if name != "time" && name != "math" {
		return nil, fmt.Errorf("package %s is not loaded", name)
	}
	found, err := build.ImportDir(dir, 0)
	if err != nil {
		return nil, err
	}
	var files []*ast.File
	for _, base := range found.GoFiles {
		file, err := parser.ParseFile(s.fset, filepath.Join(dir, base), nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	config := types.Config{Importer: s, IgnoreFuncBodies: true, Error: func(error) {}}
	pkg, _ := config.Check(name, s.fset, files, nil)
	s.packages[name] = pkg
	s.files[pkg] = files
	return pkg, nil
}

// value evaluates a constant expression in the package in dir. If dir is a script of the web UI, expr is the name of a constant in it.
func (s *source) value(dir, expr string) (int64, error) {
	if path.Ext(dir) == ".js" {
		script, err := os.ReadFile(filepath.Join(s.root, dir))
		if err != nil {
			return 0, err
		}
		match := regexp.MustCompile(`\b` + expr + ` = (\d+)[,;]`).FindSubmatch(script)
		if match == nil {
			return 0, fmt.Errorf("%s has no constant %s", dir, expr)
		}
		return strconv.ParseInt(string(match[1]), 10, 64)
	}
	pkg, err := s.Import(path.Join(module, dir))
	if err != nil {
		return 0, err
	}
	result, err := types.Eval(s.fset, pkg, token.NoPos, expr)
	if err != nil {
		return 0, err
	}
	if result.Value == nil {
		return 0, fmt.Errorf("%s is not constant in %s", expr, dir)
	}
	return strconv.ParseInt(result.Value.ExactString(), 10, 64)
}

func (s *source) formatted(format func(int64) string) func(dir, expr string) (string, error) {
	return func(dir, expr string) (string, error) {
		n, err := s.value(dir, expr)
		return format(n), err
	}
}

// specs returns the top-level declarations of one kind in the package in dir, in the order of the source.
func specs[T ast.Spec](s *source, dir string) (pkg *types.Package, all []T, err error) {
	pkg, err = s.Import(path.Join(module, dir))
	for _, file := range s.files[pkg] {
		ast.Inspect(file, func(n ast.Node) bool {
			if spec, ok := n.(T); ok {
				all = append(all, spec)
			}
			_, isBody := n.(*ast.BlockStmt)
			return !isBody
		})
	}
	return pkg, all, err
}

// described is a constant with its comment.
type described struct {
	Value any
	Text  string
}

// constants returns all constants of a named type. Each must have a comment at the end of its line.
func (s *source) constants(dir, typeName string) (all []described, err error) {
	pkg, values, err := specs[*ast.ValueSpec](s, dir)
	if err != nil {
		return nil, err
	}
	for _, spec := range values {
		c, ok := pkg.Scope().Lookup(spec.Names[0].Name).(*types.Const)
		if !ok || c.Type().String() != pkg.Path()+"."+typeName {
			continue
		}
		if spec.Comment == nil {
			return nil, fmt.Errorf("%s: describe %s in a comment at the end of its line", s.fset.Position(spec.Pos()), c.Name())
		}
		all = append(all, described{Value: constant.Val(c.Val()), Text: spec.Comment.Text()})
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("%s has no constant of type %s", dir, typeName)
	}
	return all, nil
}

// stringList returns the string literals in the declaration of a variable.
func (s *source) stringList(dir, name string) (all []string, err error) {
	_, values, err := specs[*ast.ValueSpec](s, dir)
	for _, spec := range values {
		if spec.Names[0].Name != name {
			continue
		}
		for n := range ast.Preorder(spec) {
			if literal, ok := n.(*ast.BasicLit); ok {
				all = append(all, strings.Trim(literal.Value, `"`))
			}
		}
	}
	return all, err
}
