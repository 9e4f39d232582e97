//go:build ci || long

package architecture_test

import (
	"go/ast"
	"go/token"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

var (
	// formatsNodeID matches a format that puts a number after a word for a node. "with the id %d" is for texts that are about the id.
	formatsNodeID = regexp.MustCompile(`(?i)\b(node|voter|spare)s? %(\[\d\])?[dv]\b`)
	// namesNodeID matches the expressions that hold the id of a node.
	namesNodeID = regexp.MustCompile(`^(node|Node|NodeID|Reporter|Witness|self)$`)
)

// idsInMessages lists the formats that may show an id. Only fixed members get them, whose ids an operator chose, or they report a bug.
var idsInMessages = []string{"%w: it belongs to node %d", "machine 5: node %d is out of order"}

// checkNodeNames makes messages and log records show the name of a node, since its id is nine random digits. See engine.NodeNames.
func checkNodeNames(s *source) (found []string) {
	if s.isTestCode() || s.under("bench", "examples", "replicate/examples") {
		return nil
	}
	ast.Inspect(s.file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.BasicLit:
			if text := stringOf(n); formatsNodeID.MatchString(text) && !slices.Contains(idsInMessages, text) {
				found = append(found, s.at(n.Pos(), "a message shows the id of a node, and not its name"))
			}
		case *ast.CallExpr:
			for i := 1; i < len(n.Args); i++ {
				if key := strings.TrimSpace(stringOf(n.Args[i-1])); (key == "node" || key == "reporter") && isNodeID(n.Args[i]) {
					found = append(found, s.at(n.Args[i].Pos(), "a message shows the id of a node, and not its name"))
				}
			}
		}
		return true
	})
	return found
}

// stringOf returns the value of a string literal, or "" for any other expression.
func stringOf(e ast.Expr) string {
	if literal, ok := e.(*ast.BasicLit); ok && literal.Kind == token.STRING {
		text, _ := strconv.Unquote(literal.Value)
		return text
	}
	return ""
}

func isNodeID(e ast.Expr) bool {
	switch e := e.(type) {
	case *ast.Ident:
		return namesNodeID.MatchString(e.Name)
	case *ast.SelectorExpr:
		return isNodeID(e.Sel)
	case *ast.CallExpr:
		return len(e.Args) == 0 && isNodeID(e.Fun)
	}
	return false
}
