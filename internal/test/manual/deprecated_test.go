//go:build ci

package manual

// Goal: no page, example or doc comment uses or recommends a deprecated name. The linter cannot see to that: it does not read Markdown or
// comments, and lets a package and its examples use the package's own names. Method: the texts are searched for the names that the files
// deprecated.go declare.

import (
	"go/ast"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// otherReceivers stand before calls that only have the name of a deprecated method.
var otherReceivers = []string{"asynq", "box", "inspect", "replicate", "t", "backend", "Engine", "s"}

func TestNothingDeprecatedIsShown(t *testing.T) {
	uses := deprecatedUses(t)
	names := run(t, root, "git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--",
		"README.md", "docs/*.md", "examples/*.go", "replicate/examples/*.go", "*example*_test.go", ":(glob)*/doc.go", ":(glob)*.go",
		":!deprecated*.go")
	for name := range strings.SplitSeq(strings.TrimSuffix(names, "\x00"), "\x00") {
		if strings.HasSuffix(name, "_test.go") && !strings.Contains(name, "example") {
			continue
		}
		for i, line := range strings.Split(readFile(t, name), "\n") {
			if found := uses(line); len(found) > 0 {
				t.Errorf("%s:%d: %q is deprecated", name, i+1, found)
			}
		}
	}
}

func TestDeprecatedUsesAreFound(t *testing.T) {
	uses := deprecatedUses(t)
	for _, line := range []string{
		"client.Stats().Queues", "see `Broker.Find`", "in `Stats().Cluster`", "bourse.FinishedOptions{}", "durable.MaxValueBytes",
		"bourse.StatusMemory{Window: time.Hour, List: true}", "q.Status.List = true",
	} {
		require.NotEmpty(t, uses(line), line)
	}
	for _, line := range []string{"b.StatsContext(ctx)", "`Broker.QueueContext`", `asynq.Queue("mail")`, "flow.MaxResultBytes", "d.Queue"} {
		require.Empty(t, uses(line), line)
	}
}

// deprecatedUses returns a function that finds the deprecated names in a line.
func deprecatedUses(t *testing.T) func(line string) []string {
	var methods []string
	patterns := []string{`\bList: +true`, `\.List = `}
	for _, name := range []string{"deprecated.go", "durable/deprecated.go"} {
		file := parseFile(t, readFile(t, name))
		ast.FileExports(file)
		for n := range ast.Preorder(file) {
			switch n := n.(type) {
			case *ast.FuncDecl:
				methods = append(methods, n.Name.Name)
			case *ast.TypeSpec:
				patterns = append(patterns, `\b`+file.Name.Name+`\.`+n.Name.Name+`\b`)
			case *ast.ValueSpec:
				patterns = append(patterns, `\b`+file.Name.Name+`\.`+n.Names[0].Name+`\b`)
			}
		}
	}
	method := "(?:" + strings.Join(methods, "|") + ")"
	patterns = append(patterns, `\bBroker\.`+method+`\b`, "`"+method+`\(`, `(\w*)\.`+method+`\(`)
	use := regexp.MustCompile(strings.Join(patterns, "|"))
	return func(line string) (found []string) {
		for _, match := range use.FindAllStringSubmatch(line, -1) {
			if !slices.Contains(otherReceivers, match[1]) {
				found = append(found, match[0])
			}
		}
		return found
	}
}
