//go:build ci || long

package architecture_test

import (
	"go/ast"
	"go/types"
	"slices"
	"strings"
)

// convertFile has the type assertions between a broker and its node. Package direct explains why there may be no others.
const convertFile = "internal/direct/convert.go"

// contractValues are the names of the variables, fields and methods that hold an engine, a log or a machine.
var contractValues = []string{"e", "engine", "base", "node", "log", "m", "machine", "bodies"}

// checkContract refuses the assertions that could miss a renamed method: those to an interface of the contract, and those that ask an
// engine, a log or a machine for any other interface. The compiler checks the methods of a pointer type, and checkProposals those of a
// proposal.
func checkContract(s *source) (found []string) {
	if s.isTestCode() || s.path == convertFile {
		return nil
	}
	usesEngine := s.dir() == "." || s.under("internal/embedded", "internal/localengine", "replicate")
	check := func(value, to ast.Expr) {
		name := types.ExprString(to)
		if strings.HasPrefix(name, "*") || name == "logapi.Proposal" || name == "nil" {
			return
		}
		ofContract := strings.HasPrefix(name, "logapi.") || strings.HasPrefix(name, "direct.")
		if ofContract || usesEngine && slices.Contains(contractValues, strings.ToLower(lastName(value))) {
			found = append(found, s.at(to.Pos(), "asserts %s; add the method to package direct, and use a typed field", name))
		}
	}
	ast.Inspect(s.file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.TypeAssertExpr:
			if n.Type != nil {
				check(n.X, n.Type)
			}
		case *ast.TypeSwitchStmt:
			for _, clause := range n.Body.List {
				for _, to := range clause.(*ast.CaseClause).List {
					check(switchedValue(n), to)
				}
			}
		}
		return true
	})
	return found
}

// switchedValue returns the x in switch x.(type).
func switchedValue(s *ast.TypeSwitchStmt) ast.Expr {
	if assign, ok := s.Assign.(*ast.AssignStmt); ok {
		return assign.Rhs[0].(*ast.TypeAssertExpr).X
	}
	return s.Assign.(*ast.ExprStmt).X.(*ast.TypeAssertExpr).X
}

// lastName returns Engine for r.Log.Engine().
func lastName(e ast.Expr) string {
	text := strings.TrimSuffix(types.ExprString(e), "()")
	return text[strings.LastIndex(text, ".")+1:]
}
