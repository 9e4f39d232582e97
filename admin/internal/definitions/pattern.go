package definitions

import "github.com/boursemq/bourse/internal/pcre"

// compilePattern compiles the pattern of a policy or a permission. It adds the size of the pattern to size, and compiles nothing once that
// is above maxPolicySize.
func compilePattern(pattern string, size *int) (func(string) bool, error) {
	return pcre.Options{MaxSize: maxPolicySize}.Compile(pattern, size)
}
