//go:build ci || long

package architecture_test

import (
	"go/ast"
	"go/types"
	"path"
	"slices"
)

// hooksFile has the hooks and their explanation. That also says why hooksElsewhere cannot stand there.
const hooksFile = "internal/backend/hooks.go"

var hooksElsewhere = []string{
	"logcopy.LockDir", "logcopy.MarkOf", "logcopy.NoteOf", "logcopy.ClockNoteOf", "diskhealth.Attach",
}

// checkHooks keeps in one file the hooks: exported function variables that pass a value as any. The module replicate has those for its own
// tests in package seam.
func checkHooks(s *source) (found []string) {
	if s.isTestCode() || s.path == hooksFile || s.under("replicate/internal/seam") {
		return nil
	}
	ast.Inspect(s.file, func(n ast.Node) bool {
		if spec, ok := n.(*ast.ValueSpec); ok {
			for i, id := range spec.Names {
				name := path.Base(s.dir()) + "." + id.Name
				if id.IsExported() && passesAny(declaredType(spec, i)) && !slices.Contains(hooksElsewhere, name) {
					found = append(found, s.at(id.Pos(), "%s is a hook; use a handle, or move it to %s", name, hooksFile))
				}
			}
		}
		_, isBody := n.(*ast.BlockStmt)
		return !isBody
	})
	return found
}

// declaredType returns the type of the i-th variable of spec, if that is written out or is the type of a function literal.
func declaredType(spec *ast.ValueSpec, i int) ast.Expr {
	if spec.Type == nil && i < len(spec.Values) {
		if literal, ok := spec.Values[i].(*ast.FuncLit); ok {
			return literal.Type
		}
	}
	return spec.Type
}

// passesAny reports whether typ is a function with a parameter or a result of type any. The arguments of a format do not count.
func passesAny(typ ast.Expr) bool {
	f, ok := typ.(*ast.FuncType)
	if !ok {
		return false
	}
	fields := f.Params.List
	if f.Results != nil {
		fields = slices.Concat(fields, f.Results.List)
	}
	return slices.ContainsFunc(fields, func(field *ast.Field) bool {
		name := types.ExprString(field.Type)
		return name == "any" || name == "interface{}"
	})
}
