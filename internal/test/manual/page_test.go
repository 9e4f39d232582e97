//go:build ci

// Package manual checks the Markdown files of the repository: their links resolve, their Go samples compile, and their programs print what
// the pages show. .ci/readme runs these tests, and says which name of a code block selects which check.
package manual

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// root is the root of the repository.
const root = "../../.."

// page is a Markdown file.
type page struct {
	path   string // from the root, with slashes
	prose  string // the text with empty lines in place of its code blocks
	blocks []block
}

// block is a fenced code block. In "```go main.go", the language is go and the file is main.go.
type block struct {
	page           string
	line           int // of the first line of text
	language, file string
	text           string // without the indentation of the fence
}

func (b block) String() string { return fmt.Sprintf("%s:%d", b.page, b.line) }

// isSourceFile reports whether b is a whole file of a program, rather than a few statements.
func (b block) isSourceFile() bool { return strings.Contains("\n"+b.text, "\npackage main\n") }

func parsePage(path, text string) page {
	p := page{path: path}
	var prose strings.Builder
	var open *block
	var indent string
	for i, line := range strings.Split(text, "\n") {
		before, info, isFence := strings.Cut(line, "```")
		isFence = isFence && strings.TrimSpace(before) == ""
		switch {
		case isFence && open == nil:
			language, file, _ := strings.Cut(info, " ")
			open = &block{page: path, line: i + 2, language: language, file: file}
			indent = before
		case isFence:
			p.blocks = append(p.blocks, *open)
			open = nil
		case open != nil:
			open.text += strings.TrimPrefix(line, indent) + "\n"
		default:
			prose.WriteString(line)
		}
		prose.WriteString("\n")
	}
	p.prose = prose.String()
	return p
}

// readPages returns the files that match the git pathspecs, including those that are not committed yet.
func readPages(t *testing.T, pathspecs ...string) (pages []page) {
	list := []string{"ls-files", "-z", "--cached", "--others", "--exclude-standard", "--"}
	names := run(t, root, "git", append(list, pathspecs...)...)
	require.NotEmpty(t, names, "no file matches %q", pathspecs)
	for name := range strings.SplitSeq(strings.TrimSuffix(names, "\x00"), "\x00") {
		pages = append(pages, parsePage(name, readFile(t, name)))
	}
	return pages
}

// readManual returns the pages that are written for users.
func readManual(t *testing.T) []page { return readPages(t, "README.md", "docs/*.md") }

// readFile reads a file by its path from the root.
func readFile(t *testing.T, name string) string {
	text, err := os.ReadFile(filepath.Join(root, name))
	require.NoError(t, err)
	return strings.ReplaceAll(string(text), "\r\n", "\n")
}

// writeFile creates a file in dir, and returns its path.
func writeFile(t *testing.T, dir, name, text string) string {
	name = filepath.Join(dir, name)
	require.NoError(t, os.WriteFile(name, []byte(text), 0o600))
	return name
}

// run runs a command in dir, and returns its output. The test ends if the command fails.
func run(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, args[0], err, out)
	}
	return string(out)
}
