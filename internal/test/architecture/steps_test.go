//go:build ci || long

package architecture_test

import (
	"go/ast"
	"regexp"
)

var (
	// hasEffect matches the names that begin with a verb of change. Close is not among them, since it must run after an error too.
	hasEffect = regexp.MustCompile(`^(?i:ack|allocate|append|apply|await|begin|cancel|change|chmod|chown|clear|commit|copy|create|` +
		`declare|delete|discard|drop|enqueue|exec|fill|flush|insert|install|link|lock|make|mark|mkdir|move|nack|note|open|pause|` +
		`prepare|propose|publish|purge|put|release|remove|rename|renew|replace|reset|restore|resume|retry|rollback|run|save|send|set|` +
		`shutdown|start|stop|store|submit|symlink|sync|truncate|unmarshal|update|wait|write)([A-Z]|$)`)
	// onlyComputes matches the exceptions, such as StoreError and LinkName.
	onlyComputes = regexp.MustCompile(`(Error|Name)$|^(append|make|ReplaceAll|RetryAfter|retryPolicy)$`)
)

// checkSteps refuses cmp.Or(step1(), step2()). It reads as if it stopped at the first error, but Go evaluates all arguments, so step2 may
// remove the files that step1 has failed to copy. Effects are recognized by name, because type-checking all modules would take too long.
func checkSteps(s *source) (found []string) {
	ast.Inspect(s.file, func(n ast.Node) bool {
		call, ok := n.(*ast.CallExpr)
		if !ok || len(call.Args) < 2 {
			return true
		}
		if f, ok := call.Fun.(*ast.SelectorExpr); !ok || f.Sel.Name != "Or" || !isName(f.X, "cmp") {
			return true
		}
		for _, arg := range call.Args[1:] {
			for inner := range ast.Preorder(arg) {
				if name := calledName(inner); hasEffect.MatchString(name) && !onlyComputes.MatchString(name) {
					found = append(found, s.at(inner.Pos(), "cmp.Or calls %s even after an error; return early", name))
				}
			}
		}
		return true
	})
	return found
}

// calledName returns the name of the function or method that n calls, or "" if n is no such call.
func calledName(n ast.Node) string {
	if call, ok := n.(*ast.CallExpr); ok {
		switch f := call.Fun.(type) {
		case *ast.Ident:
			return f.Name
		case *ast.SelectorExpr:
			return f.Sel.Name
		}
	}
	return ""
}
