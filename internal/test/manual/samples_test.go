//go:build ci

package manual

// Goal: every Go sample of the manual compiles. Method: a sample becomes the body of a function, in a file that imports the packages and
// declares the variables that the sample uses. The imports determine the module in which that file is compiled. Nothing is linked.

import (
	"flag"
	"fmt"
	"go/ast"
	"go/format"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var module = flag.String("module", ".", "compile the samples that need the Go module in this `directory`")

const bourse = "github.com/boursemq/bourse"

// packages are those that a sample may use without an import.
var packages = []string{
	"bytes", "cmp", "context", "crypto/rand", "crypto/tls", "database/sql", "encoding/json", "errors", "fmt", "io", "log", "log/slog",
	"maps", "net", "net/http", "os", "os/signal", "slices", "strconv", "strings", "sync", "syscall", "testing", "time",
	bourse, bourse + "/admin", bourse + "/amqp", bourse + "/amqp/amqptest", bourse + "/boursetest", bourse + "/flow", bourse + "/remote",
	bourse + "/durable", bourse + "/otelbourse", bourse + "/replicate", bourse + "/watermillbourse", bourse + "/amqp/management",
	bourse + "/outbox", bourse + "/replicate/replicatetest", bourse + "/s3bucket", "github.com/ThreeDotsLabs/watermill/message",
}

// variables are those that a sample may use without declaring them, with their types. The text of its page introduces them.
var variables = map[string]string{
	"b":            "*bourse.Broker",
	"body":         "[]byte",
	"cfg":          "replicate.Config",
	"ctx":          "context.Context",
	"d":            "*bourse.Delivery",
	"mux":          "*http.ServeMux",
	"node":         "*replicate.Node",
	"requireLogin": "func(http.Handler) http.Handler",
	"secret":       "string",
	"send":         "bourse.Handler",
	"t":            "*testing.T",
}

// pageDeclarations are the further names that the samples of one page take from their context.
var pageDeclarations = map[string]map[string]string{
	"docs/topics/durable.md": {
		"broker": "*boursetest.Broker", "order": "bourse.Kind[int]",
		"charge": "func(context.Context, int, string) (string, error)", "refund": "func(context.Context, string, string) error",
		"pay": "func(context.Context, string, string) error", "send": "func(context.Context, string, string) error", "errDeclined": "error",
	},
	"docs/rabbitmq/clients.md": {
		"server": "*amqp.Server", "login": "func(context.Context, amqp.Credentials) (amqp.Access, error)",
	},
	"docs/rabbitmq/differences.md": {"far": "*bourse.Broker"},
	"docs/reference/monitoring.md": {"traced": "*otelbourse.Broker"},
	"docs/topics/remote.md":        {"site": "*http.Server", "worker": "*bourse.Worker", "srv": "*remote.Server"},
	"docs/topics/outbox.md": {
		"box": "*outbox.Box", "db": "*sql.DB", "tx": "*sql.Tx", "traced": "*otelbourse.Broker",
		"o": "struct{ Customer string; Amount int }", "placed": "bourse.Kind[any]",
	},
	"README.md":                {"jobs": "bourse.Handler"},
	"docs/reference/queues.md": {"handle": "bourse.Handler", "clearCache": "func()"},
	"docs/topics/watermill.md": {"router": "*message.Router", "bill": "message.HandlerFunc"},
}

// modules has the directory of the module in which a sample is compiled, by a prefix of one of its imports. The default is the root module.
var modules = map[string]string{
	bourse + "/otelbourse":      "otelbourse",
	bourse + "/replicate":       "replicate",
	bourse + "/s3bucket":        "s3bucket",
	bourse + "/watermillbourse": "watermillbourse",
	"github.com/ThreeDotsLabs":  "watermillbourse",
	"github.com/hibiken":        "bench/peers",
	"github.com/riverqueue":     "bench/peers",
}

// recipePages share variables between their blocks named go. Tests in package boursetest compile and run each of those blocks.
var recipePages = []string{"docs/topics/tenants.md", "docs/topics/batch-handlers.md", "docs/topics/flows.md"}

// The samples that begin with the name of a router stand in this file, where a browser test runs them. Compiling the routers takes long.
const routerSamples = "admin/routertest/manual.go"

var routerComments = []string{"// net/http", "// chi", "// Echo", "// Gin"}

func TestSamples(t *testing.T) {
	dir := t.TempDir()
	var snippets, programs []string
	for _, p := range readManual(t) {
		for _, b := range p.blocks {
			if b.language != "go" && b.language != "golang" {
				continue
			}
			formatted, err := format.Source([]byte(b.text))
			require.NoError(t, err, b.String())
			require.Equal(t, string(formatted), b.text, "%s is not formatted", b)
			if b.language == "go" && (b.isSourceFile() || isGuide(p.path) || slices.Contains(recipePages, p.path)) {
				continue // TestPrograms and TestRecipes run the first two
			}
			if first, _, _ := strings.Cut(b.text, "\n"); slices.Contains(routerComments, first) {
				tested, err := os.ReadFile(filepath.Join(root, routerSamples))
				require.NoError(t, err)
				for sample := range strings.SplitSeq(strings.TrimSpace(b.text), "\n\n") {
					require.Contains(t, string(tested), "{\n\t"+strings.ReplaceAll(sample, "\n", "\n\t")+"\n}\n", b.String())
				}
				continue
			}
			source := sourceOf(t, b)
			if moduleOf(t, source) != *module {
				continue
			}
			file := writeFile(t, dir, fmt.Sprintf("sample%d.go", len(snippets)+len(programs)), source)
			if b.isSourceFile() {
				programs = append(programs, file)
			} else {
				snippets = append(snippets, file)
			}
		}
	}
	require.NotZero(t, len(snippets)+len(programs), "no sample needs the module %s", *module)

	compile := []string{"list", "-export"} // unlike go build, it does not link
	for _, file := range programs {
		run(t, filepath.Join(root, *module), "go", append(compile, file)...)
	}
	if len(snippets) > 0 {
		run(t, filepath.Join(root, *module), "go", append(compile, snippets...)...)
	}
	// In another module, go vet would first analyse all its dependencies, which takes far longer than compiling the samples.
	if *module == "." {
		run(t, root, "go", append([]string{"vet"}, snippets...)...)
	}
	t.Logf("%d samples compile in the module %s", len(snippets)+len(programs), *module)
}

// sourceOf returns a Go file that compiles if the sample b is correct. The compiler reports errors at their lines in the page.
func sourceOf(t *testing.T, b block) string {
	text := fmt.Sprintf("//line /%s:1\n%s", b, b.text)
	if b.isSourceFile() {
		return text
	}
	body := parseBody(t, text)

	declared := maps.Clone(variables)
	maps.Copy(declared, pageDeclarations[b.page])
	var parameters, uses strings.Builder
	for _, name := range identifiers(body) {
		if typ, ok := declared[name]; ok {
			fmt.Fprintf(&parameters, "%s %s, ", name, typ)
		}
	}
	// The text after a sample may use its variables, so an unused one is no mistake.
	for _, name := range definedVariables(body) {
		fmt.Fprintf(&uses, "_ = %s\n", name)
	}
	// The inner block lets a sample declare b or err anew.
	function := fmt.Sprintf("func _(%s) (err error) {\n{\n%s%s}\nreturn err\n}\n", &parameters, text, &uses)

	return withImports(t, "samples", function)
}

// withImports returns a file of the package pkg that has the declarations, and imports the packages that they use.
func withImports(t *testing.T, pkg, declarations string) string {
	source := "package " + pkg + "\n"
	used := qualifiers(parseFile(t, source+declarations))
	for _, p := range packages {
		if used[path.Base(p)] {
			source += fmt.Sprintf("import %q\n", p)
		}
	}
	return source + declarations
}

func moduleOf(t *testing.T, source string) string {
	for _, spec := range parseFile(t, source).Imports {
		for prefix, dir := range modules {
			if strings.HasPrefix(spec.Path.Value, `"`+prefix) {
				return dir
			}
		}
	}
	return "."
}

func parseFile(t *testing.T, source string) *ast.File {
	file, err := parser.ParseFile(token.NewFileSet(), "", source, parser.SkipObjectResolution)
	require.NoError(t, err)
	return file
}

func parseBody(t *testing.T, statements string) *ast.BlockStmt {
	return parseFile(t, "package samples\nfunc _() {\n"+statements+"}\n").Decls[0].(*ast.FuncDecl).Body
}

// identifiers returns all names in n, sorted and without repeats.
func identifiers(n ast.Node) (names []string) {
	for n := range ast.Preorder(n) {
		if id, ok := n.(*ast.Ident); ok {
			names = append(names, id.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// qualifiers returns the names that stand before a dot in n.
func qualifiers(n ast.Node) map[string]bool {
	names := map[string]bool{}
	for n := range ast.Preorder(n) {
		if selector, ok := n.(*ast.SelectorExpr); ok {
			if id, ok := selector.X.(*ast.Ident); ok {
				names[id.Name] = true
			}
		}
	}
	return names
}

// definedVariables returns the names that the outermost statements of body define with :=.
func definedVariables(body *ast.BlockStmt) (names []string) {
	for _, statement := range body.List {
		assignment, ok := statement.(*ast.AssignStmt)
		if !ok || assignment.Tok != token.DEFINE {
			continue
		}
		for _, left := range assignment.Lhs {
			if id, ok := left.(*ast.Ident); ok && id.Name != "_" {
				names = append(names, id.Name)
			}
		}
	}
	return names
}
