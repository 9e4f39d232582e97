//go:build ci

package manual

// Goal: a reader who follows a page gets the programs and the output that it shows. Method: the test reads a page from top to bottom, as
// that reader does. A block with a source file creates or replaces the file, a block named diff edits one, and a block named console is
// played against the program as it stands at that point; see terminal.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// program holds the texts of source files, by name.
type program map[string]string

// step is a block named console, with the program that the page has built up before it.
type step struct {
	transcript block
	program    program
}

func TestPrograms(t *testing.T) {
	steps := map[string][]step{}
	var programs []program
	for _, p := range readManual(t) {
		steps[p.path] = stepsOf(t, p)
		for _, s := range steps[p.path] {
			if indexOf(programs, s.program) < 0 {
				programs = append(programs, s.program)
			}
		}
	}
	requireFiles(t, "examples/hello", "the quick start", jobProgram(t))
	tutorial := steps["docs/guide/tutorial.md"]
	require.NotEmpty(t, tutorial, "the tutorial runs no program")
	requireFiles(t, "examples/tutorial", "the tutorial", tutorial[len(tutorial)-1].program)

	binary := linkTogether(t, programs)
	for name, steps := range steps {
		if len(steps) == 0 {
			continue
		}
		t.Run(name, func(t *testing.T) {
			term := newTerminal(t)
			for _, s := range steps {
				term.play(s.transcript, binary, fmt.Sprint("MANUAL_PROGRAM=", indexOf(programs, s.program)))
			}
			term.awaitExit()
		})
	}
	t.Run("a stranger at the tutorial's service", func(t *testing.T) {
		requireNoTraceOfSignUp(t, binary, fmt.Sprint("MANUAL_PROGRAM=", indexOf(programs, tutorial[len(tutorial)-1].program)))
	})
}

// The module replicate runs that program.
func TestStartOfACluster(t *testing.T) {
	const page = "docs/cluster/start.md"
	text, source := readFile(t, page), readFile(t, "replicate/examples/start/main.go")
	require.Contains(t, text, "```golang\n"+source+"```\n", "%s differs from its example", page)
	require.LessOrEqual(t, strings.Count(source, "\n"), 50, "lines of the program")
	require.LessOrEqual(t, len(strings.Fields(text)), 1500, "words of the page")
}

// requireNoTraceOfSignUp compares what a caller without the password gets before and after a sign-up whose job fails.
func requireNoTraceOfSignUp(t *testing.T, binary, selector string) {
	term := newTerminal(t)
	play := func(text string) { term.play(block{text: text}, binary, selector) }
	curl := func(args string) string {
		out := term.runCommand(block{}, `curl -s -w '%{http_code}' `+pageAddress+args)
		for out.read() {
		}
		return out.all.String()
	}
	const email = "fay@unknown.example"
	look := func() (responses []string) {
		for _, path := range []string{"/signups/" + email, "/metrics", "/health/ready", "/admin/queues/mail/jobs/welcome-" + email} {
			responses = append(responses, curl(path))
		}
		return append(responses, curl("/signups -d email="+email))
	}
	play("$ ADMIN_PASSWORD=tutorial go run .\nlistening address=")
	before := look()
	play("a message is parked")
	require.Equal(t, before, look())
	play("^C")
	term.awaitExit()
}

// jobProgram returns the second program of the README's quick start, which the guide extends.
func jobProgram(t *testing.T) program {
	steps := stepsOf(t, readPages(t, "README.md")[0])
	require.Len(t, steps, 2, "the README runs the plain broker, and then the jobs")
	return steps[1].program
}

func indexOf(programs []program, p program) int {
	return slices.IndexFunc(programs, func(other program) bool { return maps.Equal(p, other) })
}

// stepsOf follows the blocks of p. A page that changes its program after the last transcript gets another, which only runs it.
func stepsOf(t *testing.T, p page) (steps []step) {
	files := program{}
	var changed *block
	for _, b := range p.blocks {
		name := cmp.Or(b.file, "main.go")
		switch {
		case b.language == "go" && b.isSourceFile():
			files[name] = b.text
			changed = &b
		case b.language == "diff" && b.file != "":
			files[name] = applyDiff(t, files[name], b)
			changed = &b
		case b.language == "console":
			require.NotEmpty(t, files, "%s: the page has no program yet; name the block text", b)
			steps = append(steps, step{b, maps.Clone(files)})
			changed = nil
		}
	}
	if changed != nil {
		steps = append(steps, step{block{page: p.path, line: changed.line, text: "$ go run .\n"}, files})
	}
	return steps
}

// applyDiff applies a single hunk without a header, whose old lines must occur exactly once in text.
func applyDiff(t *testing.T, text string, diff block) string {
	var before, after string
	for line := range strings.Lines(diff.text) {
		if line[0] != '+' {
			before += line[1:]
		}
		if line[0] != '-' {
			after += line[1:]
		}
	}
	require.Equal(t, 1, strings.Count(text, before), "%s: occurrences of the old lines in %s", diff, diff.file)
	return strings.Replace(text, before, after, 1)
}

// requireFiles compares the Go files in dir with those of a page. The tests among them run with `go test ./...`.
func requireFiles(t *testing.T, dir, page string, want program) {
	names, err := filepath.Glob(filepath.Join(root, dir, "*.go"))
	require.NoError(t, err)
	for _, name := range names {
		name = filepath.Base(name)
		require.Equal(t, want[name], readFile(t, path.Join(dir, name)), "%s/%s differs from %s", dir, name, page)
	}
	require.Len(t, names, len(want), "%s lacks a file of %s", dir, page)
}

// linkTogether builds one executable that runs the program whose index is in the variable MANUAL_PROGRAM, because linking takes about two
// CPU seconds each time. Each program becomes a package in an overlay, so nothing is written to the repository.
func linkTogether(t *testing.T, programs []program) (binary string) {
	const parent = "internal/test/manual/generated"
	generated := program{}
	var imports, mains string
	for i, files := range programs {
		pkg := fmt.Sprint("program", i)
		for name, text := range files {
			generated[path.Join(pkg, name)] = strings.Replace(text, "package main\n", "package "+pkg+"\n", 1)
		}
		generated[path.Join(pkg, "export.go")] = "package " + pkg + "\nvar Main = main\n"
		imports += fmt.Sprintf("import %q\n", path.Join(bourse, parent, pkg))
		mains += fmt.Sprintf(`"%d": %s.Main, `, i, pkg)
	}
	generated["main.go"] = fmt.Sprintf(`package main
import "os"
%s
func main() { map[string]func(){%s}[os.Getenv("MANUAL_PROGRAM")]() }
`, imports, mains)

	binary = filepath.Join(t.TempDir(), "programs")
	run(t, root, "go", "build", "-overlay", writeOverlay(t, parent, generated), "-o", binary, "./"+parent)
	return binary
}

// writeOverlay returns the value of the go command's flag -overlay that adds files to the directory dir.
func writeOverlay(t *testing.T, dir string, files program) string {
	scratch := t.TempDir()
	overlay := map[string]string{}
	for name, text := range files {
		overlay[filepath.FromSlash(path.Join(dir, name))] = writeFile(t, scratch, fmt.Sprint(len(overlay)), text)
	}
	config, err := json.Marshal(map[string]any{"Replace": overlay})
	require.NoError(t, err)
	return writeFile(t, scratch, "overlay.json", string(config))
}
