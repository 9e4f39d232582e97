//go:build ci

package manual

// Goal: a page that is named in an error text, a comment, an alert, the web UI, the chart or a script exists, and has the heading that is
// named with it. Method: all text files are searched for paths of Markdown files, and for URLs into this repository.

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

var (
	// pageMention has the groups title, path and anchor. A title is given as in: "Disk usage" in docs/reference/limits.md.
	pageMention = regexp.MustCompile(`(?:"([\w ,'-]+)" in )?([\w./:$*{}%-]*\w\.md)\b(?:#([\w-]+))?`)
	// ownURL has the groups path and anchor.
	ownURL = regexp.MustCompile(`https://github\.com/boursemq/bourse/(?:blob|tree)/[^/\s]+/([\w./-]*\w)(?:#([\w-]+))?`)
	// commentBreak is a line break within a comment, and goComment a line of one.
	commentBreak = regexp.MustCompile(`\n\s*(?://|#) `)
	goComment    = regexp.MustCompile(`(?m)^\s*//.*`)
)

func TestMentions(t *testing.T) {
	names := run(t, root, "git", "grep", "--untracked", "-zIlE", `\.md|/boursemq/bourse/(blob|tree)/`, "--",
		":!admin/internal/refgen/pages") // TestLinks checks the pages that are made from these templates
	for name := range strings.SplitSeq(strings.TrimSuffix(names, "\x00"), "\x00") {
		for _, problem := range brokenMentions(name, readFile(t, name), os.DirFS(root)) {
			t.Errorf("%s: %s", name, problem)
		}
	}
}

func TestMentionsThatAreBroken(t *testing.T) {
	const url = "https://github.com/boursemq/bourse/blob/main/"
	files := fstest.MapFS{"docs/a.md": {Data: []byte("# Disk usage\n")}, "p/DESIGN.md": {}}
	for _, c := range []struct{ name, text, want string }{
		{"p/a.go", `// docs/a.md#disk-usage, "Disk usage" in docs/a.md, DESIGN.md and https://example.com/b.md.`, ""},
		{"p/a.go", `errors.New("see docs/b.md")`, "docs/b.md: there is no such file"},
		{"p/a.go", "// See \"Memory\n\t// usage\" in docs/a.md.", "docs/a.md#memory-usage: there is no such heading"},
		{"p/a_test.go", "// docs/b.md\nwrite(\"docs/c.md\")", "docs/b.md: there is no such file"},
		{"values.yaml", "# docs/a.md#disk", "docs/a.md#disk: there is no such heading"},
		{"alerts.yml", "runbook_url: " + url + "docs/a.md#disk", "docs/a.md#disk: there is no such heading"},
		{"app.js", `href: "` + url + `examples"`, "examples: there is no such file"},
	} {
		require.Equal(t, c.want, strings.Join(brokenMentions(c.name, c.text, files), "\n"), c.text)
	}
}

// brokenMentions checks the text of the file name. A path begins at the root, or in the folder of that file.
func brokenMentions(name, text string, files fs.FS) (problems []string) {
	check := func(target, anchor string) {
		if _, err := fs.Stat(files, target); err != nil {
			problems = append(problems, target+": there is no such file")
		} else if anchor != "" && path.Ext(target) == ".md" {
			content, err := fs.ReadFile(files, target)
			if err != nil || !parsePage(target, string(content)).anchors()[anchor] {
				problems = append(problems, fmt.Sprintf("%s#%s: there is no such heading", target, anchor))
			}
		}
	}
	if strings.HasSuffix(name, "_test.go") { // Tests make up files, and fail by themselves if they read one that is missing.
		text = strings.Join(goComment.FindAllString(text, -1), "\n")
	}
	for _, match := range ownURL.FindAllStringSubmatch(text, -1) {
		check(match[1], match[2])
	}
	for _, match := range pageMention.FindAllStringSubmatch(commentBreak.ReplaceAllString(text, " "), -1) {
		title, target, anchor := match[1], match[2], match[3]
		if strings.ContainsAny(target, ":$*{}%") {
			continue // a URL or a pattern
		}
		if title != "" {
			anchor = anchorOf(title)
		}
		beside := path.Join(path.Dir(name), target)
		if _, err := fs.Stat(files, beside); err == nil {
			target = beside
		}
		check(target, anchor)
	}
	return problems
}
