//go:build ci || long

package architecture_test

// Goal: imports go one way, the state machine is deterministic, and the clock and the file system are used only where a test can replace
// them. Method: every Go file and go.mod of the repository is read once, and each rule (rules_test.go) is a function from a file to
// findings. TestArchitecture runs the rules over the repository. TestArchitectureCatches (planted_test.go) runs each rule over sources with
// a planted violation, and over sources that only resemble a violation.

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const modulePath = "github.com/boursemq/bourse"

// pureFolders are the packages without I/O, clocks, goroutines or randomness. They must compute the same results on every replica and after
// every restart.
var pureFolders = []string{
	"internal/machine", "internal/machine/backlog", "internal/machine/flowgraph", "internal/model", "internal/route", "internal/topology",
	"internal/machine/history", "internal/machine/ledger", "internal/machine/groups", "internal/machine/dedup",
	"internal/machine/status", "internal/machine/journal", "internal/machine/health", "internal/machine/trees",
	"internal/rabbitmq/amqpprop",
}

// pureImports lists everything that pure files may import. It is an allow list because a deny list would have to know every package with a
// clock, a lock or a random seed (hash/maphash has one).
var pureImports = []string{
	"bytes", "cmp", "container/list", "crypto/sha256", "encoding/binary", "encoding/hex",
	"errors", "fmt", "hash/crc32", "hash/fnv", "io", "iter", "maps", "math",
	"math/bits",
	"slices", "sort", "strconv", "strings", "time", "unicode", "unicode/utf8", "unsafe",
	modulePath + "/engine", modulePath + "/internal/route", modulePath + "/internal/errtext",
	modulePath + "/internal/model", modulePath + "/internal/topology",
	modulePath + "/internal/machine/backlog", modulePath + "/internal/machine/flowgraph",
	modulePath + "/internal/machine/history", modulePath + "/internal/machine/ledger", modulePath + "/internal/machine/groups",
	modulePath + "/internal/machine/dedup", modulePath + "/internal/machine/status", modulePath + "/internal/machine/journal",
	modulePath + "/internal/machine/health", modulePath + "/internal/machine/trees",
	modulePath + "/internal/btree", modulePath + "/internal/rabbitmq/amqpprop",
	modulePath + "/internal/wire",
	modulePath + "/internal/invariant", modulePath + "/internal/logapi",
}

// pureTime lists the names of package time that pure files may use: durations, but no points in time.
var pureTime = []string{"Duration", "Nanosecond", "Microsecond", "Millisecond", "Second", "Minute", "Hour"}

// calendarFiles may hold a time.Time, and build one from the numbers in a command. Times occur as header values, in declarations, in the
// history of dead letters and in the IDs of scheduled runs. These files still may not call time.Now.
var calendarFiles = []string{
	"internal/route/headers.go", "internal/model/deathhistory.go", "internal/model/envelope.go", "internal/model/message.go",
	"internal/model/messagecheck.go", "internal/model/schedule.go", "internal/model/time.go", "internal/machine/deadletterroute.go",
	"internal/rabbitmq/amqpprop/headers.go",
}

// partImports is what a part of a queue may import. No part imports package machine, or another part except the backlog.
var partImports = []string{
	"engine", "internal/model", "internal/route", "internal/wire", "internal/invariant", "internal/btree", "internal/machine/backlog",
	"internal/machine/trees", "internal/logapi",
}

// linkedModules are the only modules that a program with a broker links. Tests may also use testModules.
var (
	linkedModules = []string{"github.com/google/btree", "github.com/klauspost/compress", "github.com/robfig/cron/v3"}
	testModules   = []string{"github.com/stretchr/testify", "pgregory.net/rapid", "github.com/anishathalye/porcupine", "go.uber.org/goleak"}
)

// cliModule is linked only by the programs bourse and bourse-node.
const cliModule = "github.com/KimMachineGun/automemlimit"

// matcherModule is linked only by the packages that read RabbitMQ's patterns, and so not by a program with just a broker.
const matcherModule = "github.com/dlclark/regexp2/v2"

// forTestsOnly reports whether only test code may import the package in a folder, so that no user's program links it. That holds for
// everything under internal/test, in any module, and for the folders in otherTestPackages.
func forTestsOnly(folder string) bool {
	return strings.Contains("/"+folder+"/", "/internal/test/") || slices.Contains(otherTestPackages, folder)
}

// otherTestPackages serve only tests, although they are not under internal/test.
var otherTestPackages = []string{
	"replicate/test/internal/faults",
}

// These calls are confined to one package each, so that tests can substitute their own clock and disk.
var (
	clockCalls = []string{"Now", "Sleep", "After", "NewTimer", "AfterFunc", "Tick", "NewTicker", "Since", "Until"}
	fileCalls  = []string{
		"Chdir", "Chmod", "Chown", "Chtimes", "CopyFS", "Create", "CreateTemp", "DirFS", "Lchown", "Link", "Lstat", "Mkdir", "MkdirAll",
		"MkdirTemp", "NewFile", "Open", "OpenFile", "OpenInRoot", "OpenRoot", "Pipe", "ReadDir", "ReadFile", "Readlink", "Remove",
		"RemoveAll", "Rename", "Stat", "Symlink", "Truncate", "WriteFile",
	}
)

// source is one file of the repository.
type source struct {
	path string // from the root of the repository, with slashes
	text string
	fset *token.FileSet // nil if it is not Go, and so are the fields below
	file *ast.File
	info *types.Info // of pure files only
}

func (s *source) isTest() bool { return strings.HasSuffix(s.path, "_test.go") }

func (s *source) isPure() bool { return slices.Contains(pureFolders, s.dir()) && !s.isTest() }

func (s *source) dir() string { return path.Dir(s.path) }

// isTestCode reports whether s is part of a test, and so may import packages for tests and use the real clock and file system. The
// simulator is not: a seed must replay its runs, so it follows the rules of the code that it simulates.
func (s *source) isTestCode() bool {
	return s.isTest() || s.under("replicate/test/internal/faults", "outbox/dbtest") ||
		strings.Contains("/"+s.path, "/internal/test/") && !s.under("internal/test/sim")
}

// under reports whether s lies in or below one of the folders.
func (s *source) under(folders ...string) bool {
	return slices.ContainsFunc(folders, func(f string) bool { return strings.HasPrefix(s.path, f+"/") })
}

// at formats a finding at a position in s.
func (s *source) at(pos token.Pos, format string, args ...any) string {
	return s.line(s.fset.Position(pos).Line, format, args...)
}

func (s *source) line(n int, format string, args ...any) string {
	return fmt.Sprintf("%s:%d: %s", s.path, n, fmt.Sprintf(format, args...))
}

// selectors calls f for each use of an imported package, such as time.Now.
func (s *source) selectors(f func(pkg, name string, pos token.Pos)) {
	names := map[string]string{}
	for _, spec := range s.file.Imports {
		p, _ := strconv.Unquote(spec.Path.Value)
		name := path.Base(p)
		if spec.Name != nil {
			name = spec.Name.Name
		}
		names[name] = p
	}
	ast.Inspect(s.file, func(n ast.Node) bool {
		if sel, ok := n.(*ast.SelectorExpr); ok {
			if x, ok := sel.X.(*ast.Ident); ok && names[x.Name] != "" {
				f(names[x.Name], sel.Sel.Name, sel.Pos())
			}
		}
		return true
	})
}

// rule is a named check that returns its findings for one file.
type rule struct {
	name  string
	check func(*source) []string
}

var rules = []rule{
	{"imports", goOnly(checkImports)},
	{"replicate layers", goOnly(checkReplicateLayers)},
	{"go.mod", checkGoMod},
	{"backend", goOnly(checkBackend)},
	{"pure files", goOnly(checkPure)},
	{"map order", goOnly(checkMapOrder)},
	{"clock", goOnly(checkClock)},
	{"file calls", goOnly(checkFileCalls)},
	{"randomness", goOnly(checkRandomness)},
	{"node names", goOnly(checkNodeNames)},
	{"hooks", goOnly(checkHooks)},
	{"contract", goOnly(checkContract)},
	{"steps", goOnly(checkSteps)},
}

func goOnly(check func(*source) []string) func(*source) []string {
	return func(s *source) []string {
		if s.file == nil {
			return nil
		}
		return check(s)
	}
}

// TestMain runs the tests in the root of the repository, to which all paths are relative.
func TestMain(m *testing.M) {
	if err := os.Chdir("../../.."); err != nil {
		panic(err)
	}
	os.Exit(m.Run())
}

func TestArchitecture(t *testing.T) {
	files := readSources(t)
	typeCheckPure(t, files)
	for _, r := range rules {
		t.Run(r.name, func(t *testing.T) {
			for _, s := range files {
				for _, finding := range r.check(s) {
					t.Error(finding)
				}
			}
		})
	}
	t.Run("proposals", func(t *testing.T) {
		for _, finding := range checkProposals(files, proposals) {
			t.Error(finding)
		}
	})
	t.Run("linked modules", func(t *testing.T) {
		for _, m := range linkedBy(t, ".") {
			if !slices.Contains(linkedModules, m) {
				t.Errorf("a user of the root package links module %s", m)
			}
		}
	})
}

// readSources returns the Go files of the repository with their syntax, and its go.mod files.
func readSources(t *testing.T) []*source {
	t.Helper()
	var files []*source
	seen := map[string]bool{}
	err := filepath.WalkDir(".", func(p string, d fs.DirEntry, err error) error {
		p = filepath.ToSlash(p)
		switch {
		case err != nil:
			return err
		case d.IsDir() && p != "." && (strings.HasPrefix(d.Name(), ".") || d.Name() == "testdata"):
			return fs.SkipDir
		case !d.Type().IsRegular() || path.Ext(p) != ".go" && d.Name() != "go.mod":
			return nil
		}
		text, err := os.ReadFile(p)
		if err != nil {
			return err
		}
		s, err := newSource(p, string(text))
		files = append(files, s)
		seen[p] = true
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if !seen["go.mod"] || !seen["broker.go"] {
		t.Fatal("go.mod or broker.go is not here: the test does not see the repository")
	}
	return files
}

func newSource(p, text string) (*source, error) {
	s := &source{path: p, text: text}
	if path.Ext(p) != ".go" {
		return s, nil
	}
	var err error
	s.fset = token.NewFileSet()
	s.file, err = parser.ParseFile(s.fset, p, text, parser.SkipObjectResolution)
	return s, err
}

// listed is what the go command says about one package.
type listed struct {
	ImportPath, Export string
	ForTest            string // the package for whose tests this one is compiled again
	GoFiles            []string
	Module             *struct{ Path string }
}

func goList(t *testing.T, args ...string) []listed {
	t.Helper()
	cmd := exec.Command("go", append([]string{"list", "-json=ImportPath,Export,ForTest,GoFiles,Module"}, args...)...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list %v: %v", args, err)
	}
	var all []listed
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var l listed
		if err := dec.Decode(&l); err == io.EOF {
			return all
		} else if err != nil {
			t.Fatal(err)
		}
		all = append(all, l)
	}
}

// linkedBy returns the other modules that a package links.
func linkedBy(t *testing.T, pkg string) []string {
	t.Helper()
	var modules []string
	for _, l := range goList(t, "-deps", pkg) {
		if l.Module != nil && l.Module.Path != modulePath && !slices.Contains(modules, l.Module.Path) {
			modules = append(modules, l.Module.Path)
		}
	}
	return modules
}

// exportData returns a lookup of what packages export, and the Go files of each, by its import path.
// It comes from the build cache, where the build of this test has put most of it.
func exportData(t *testing.T, packages ...string) (lookup importer.Lookup, files map[string][]string) {
	t.Helper()
	exports := map[string]string{}
	files = map[string][]string{}
	for _, l := range goList(t, append([]string{"-export", "-deps"}, packages...)...) {
		exports[l.ImportPath] = l.Export
		files[l.ImportPath] = l.GoFiles
	}
	return func(p string) (io.ReadCloser, error) { return os.Open(exports[p]) }, files
}

// typeCheckPure adds type information to the pure files.
func typeCheckPure(t *testing.T, files []*source) {
	t.Helper()
	var packages []string
	for _, folder := range pureFolders {
		packages = append(packages, modulePath+"/"+folder)
	}
	lookup, names := exportData(t, packages...)
	for i, folder := range pureFolders {
		var pkg []*source
		for _, s := range files {
			if s.dir() == folder && slices.Contains(names[packages[i]], path.Base(s.path)) {
				pkg = append(pkg, s)
			}
		}
		if err := typeCheck(pkg, lookup); err != nil {
			t.Fatal(err)
		}
	}
}

// typeCheck adds type information to the files of one package.
func typeCheck(pkg []*source, lookup importer.Lookup) error {
	fset := token.NewFileSet() // one for all of them, as go/types asks
	info := &types.Info{Types: map[ast.Expr]types.TypeAndValue{}}
	var parsed []*ast.File
	for _, s := range pkg {
		var err error
		s.fset = fset
		s.info = info
		s.file, err = parser.ParseFile(fset, s.path, s.text, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		parsed = append(parsed, s.file)
	}
	conf := types.Config{Importer: importer.ForCompiler(fset, "gc", lookup)}
	_, err := conf.Check(modulePath, fset, parsed, info)
	return err
}
