package planted

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"hash/crc32"
	"maps"
	"os"
	"slices"
	"strings"
)

// Edit replaces Right with Wrong. Right must occur once in the file, and only the body of one function may change.
type Edit struct {
	File         string // from the root of the repository
	Right, Wrong string
	Declarations string // what Wrong needs at the level of the package
}

// sources has the files with bugs, by their paths.
type sources map[string]*source

type source struct {
	text       string
	syntax     *ast.File
	insertions map[int]string // by offset in text
}

func readSource(path string) (*source, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	syntax, err := parser.ParseFile(token.NewFileSet(), path, text, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	s := &source{text: string(text), syntax: syntax}
	s.insertions = map[int]string{s.offset(syntax.Name.End()): `; import plantedos "os"`}
	return s, nil
}

func (s *source) offset(p token.Pos) int { return int(p - s.syntax.FileStart) }

func (all sources) plant(path, bug string, e Edit) error {
	if all[path] == nil {
		s, err := readSource(path)
		if err != nil {
			return err
		}
		all[path] = s
	}
	return all[path].plant(bug, e)
}

// plant puts an edited copy of a function's body before the original, so that many bugs can share one build:
//
//	func f() int { if planted1234 { return func() int { EDITED }() }; ORIGINAL }
func (s *source) plant(bug string, e Edit) error {
	if n := strings.Count(s.text, e.Right); n != 1 {
		return fmt.Errorf("%q occurs %d times, want once", e.Right, n)
	}
	if e.Right == e.Wrong {
		return errors.New("the edit changes nothing")
	}
	f, body := s.changedFunction(strings.Replace(s.text, e.Right, e.Wrong, 1))
	if f == nil {
		return fmt.Errorf("the edit of %q is not within the body of one function", e.Right)
	}
	results := s.text[s.offset(f.Type.Params.End()):s.offset(f.Body.Lbrace)]
	call := "func()" + results + "{" + body + "}()"
	if _, err := parser.ParseExpr(call); err != nil {
		return fmt.Errorf("the edited %s does not parse: %w", f.Name, err)
	}
	statement := "return " + call
	if f.Type.Results == nil {
		statement = call + "; return"
	}
	on := fmt.Sprint("planted", crc32.ChecksumIEEE([]byte(bug+e.File+e.Right)))
	s.insertions[s.offset(f.Body.Lbrace)+1] += fmt.Sprintf("if %s { %s };", on, statement)
	s.insertions[len(s.text)] += fmt.Sprintf("\nvar %s = plantedos.Getenv(%q) == %q\n%s\n", on, variable, bug, e.Declarations)
	return nil
}

// changedFunction returns the function whose body is all that differs in edited, or nil. body is the edited one, without braces.
func (s *source) changedFunction(edited string) (_ *ast.FuncDecl, body string) {
	for _, d := range s.syntax.Decls {
		f, ok := d.(*ast.FuncDecl)
		if !ok || f.Body == nil {
			continue
		}
		rest, sameBefore := strings.CutPrefix(edited, s.text[:s.offset(f.Body.Lbrace)+1])
		body, sameAfter := strings.CutSuffix(rest, s.text[s.offset(f.Body.Rbrace):])
		if sameBefore && sameAfter {
			return f, body
		}
	}
	return nil, ""
}

func (s *source) withBugs() string {
	text := s.text
	for _, at := range slices.Backward(slices.Sorted(maps.Keys(s.insertions))) {
		text = text[:at] + s.insertions[at] + text[at:]
	}
	return text
}
