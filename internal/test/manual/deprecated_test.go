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
	"unicode"

	"github.com/stretchr/testify/require"
)

// otherReceivers stand before calls that only have the name of a deprecated method.
var otherReceivers = []string{"asynq", "box", "inspect", "replicate"}

func TestNothingDeprecatedIsShown(t *testing.T) {
	uses := deprecatedUses(t)
	names := run(t, root, "git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--",
		"README.md", "docs/*.md", "examples/*.go", "replicate/examples/*.go", "*example*_test.go", ":(glob)*/doc.go", ":(glob)*.go",
		":!deprecated*.go")
	for name := range strings.SplitSeq(strings.TrimSuffix(names, "\x00"), "\x00") {
		if strings.HasSuffix(name, "_test.go") && !strings.Contains(name, "example") {
			continue
		}
		isRootSource := !strings.Contains(name, "/") && strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, "_test.go")
		for i, line := range strings.Split(readFile(t, name), "\n") {
			if isRootSource {
				line = brokerCallOrComment(line)
			}
			if found := uses(line); len(found) > 0 {
				t.Errorf("%s:%d: %q is deprecated", name, i+1, found)
			}
		}
	}
}

var brokerCall = regexp.MustCompile(`\bb\.[A-Z]\w*\(`)

// brokerCallOrComment returns the parts of a line of package bourse that count. Its other calls are of internal types, whose methods may
// have the same names.
func brokerCallOrComment(line string) string {
	code, comment, _ := strings.Cut(line, "//")
	return strings.Join(brokerCall.FindAllString(code, -1), " ") + comment
}

func TestDeprecatedUsesAreFound(t *testing.T) {
	uses := deprecatedUses(t)
	for _, line := range []string{
		"client.Stats().Queues", "see `Broker.Find`", "in `Stats().Cluster`", "bourse.FinishedOptions{}", "durable.MaxValueBytes",
		"bourse.StatusMemory{Window: time.Hour, List: true}", "q.Status.List = true", brokerCallOrComment("q, ok := d.b.Queue(name)"),
	} {
		require.NotEmpty(t, uses(line), line)
	}
	for _, line := range []string{"b.StatsContext(ctx)", "`Broker.QueueContext`", `asynq.Queue("mail")`, "flow.MaxResultBytes", "d.Queue"} {
		require.Empty(t, uses(line), line)
	}
}

// deprecatedUses returns a function that finds the deprecated names in a line.
func deprecatedUses(t *testing.T) func(line string) []string {
	var methods, others []string
	for _, name := range []string{"deprecated.go", "durable/deprecated.go"} {
		file := parseFile(t, readFile(t, name))
		ast.FileExports(file)
		for n := range ast.Preorder(file) {
			switch n := n.(type) {
			case *ast.FuncDecl:
				methods = append(methods, n.Name.Name)
			case *ast.TypeSpec:
				others = append(others, file.Name.Name+"."+n.Name.Name)
			case *ast.ValueSpec:
				others = append(others, file.Name.Name+"."+n.Names[0].Name)
			}
		}
	}
	return func(line string) (found []string) {
		if strings.Contains(line, "List: true") || strings.Contains(line, "Status.List = ") {
			found = append(found, "StatusMemory.List")
		}
		for _, selector := range selectorsIn(line) {
			name, isCall := strings.CutSuffix(selector, "(")
			parts := strings.Split(name, ".")
			for i, part := range parts {
				var before string
				if i > 0 {
					before = parts[i-1]
				}
				called := isCall && i == len(parts)-1 && !slices.Contains(otherReceivers, before)
				if slices.Contains(others, before+"."+part) || slices.Contains(methods, part) && (called || before == "Broker") {
					found = append(found, selector)
				}
			}
		}
		return found
	}
}

// selectorsIn splits a line into names such as b.Stats. The name of a call keeps its opening parenthesis.
func selectorsIn(line string) []string {
	return strings.FieldsFunc(strings.ReplaceAll(line, "(", "( "), func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '_' && r != '.' && r != '('
	})
}
