//go:build ci

package manual

// Goal: every relative link in a Markdown file leads to a file, and to a heading if it has an anchor. Method: the anchors are derived from
// the headings as GitHub does it.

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
	inlineCode  = regexp.MustCompile("`[^`\n]*`")
	linkTarget  = regexp.MustCompile(`\]\(([^)\s]*)[^)]*\)`)
	heading     = regexp.MustCompile(`(?m)^#{1,6} +(.*)$`)
	notInAnchor = regexp.MustCompile(`[^\pL\pN _-]`)
)

func TestLinks(t *testing.T) {
	for _, problem := range brokenLinks(readPages(t, "*.md"), os.DirFS(root)) {
		t.Error(problem)
	}
}

func TestLinksThatAreBroken(t *testing.T) {
	pages := []page{
		parsePage("README.md", "# The `Top`, again\n## Twice\n## Twice\n```sh\n# comment\n```\n"),
		parsePage("docs/a.md", "# A\n"+
			"[good](../README.md#the-top-again) [good](../README.md#twice-1) [good](#a) [good](https://example.com#b) `[code](none)`\n"+
			"[file](b.md) [anchor](#b)\n"+
			"[in a\nblock](../README.md#comment)\n"),
	}
	require.Equal(t, []string{
		"docs/a.md:3: b.md: there is no such file",
		"docs/a.md:3: #b: there is no such heading",
		"docs/a.md:5: ../README.md#comment: there is no such heading",
	}, brokenLinks(pages, fstest.MapFS{"README.md": {}, "docs/a.md": {}}))
}

// Whoever adds a page must also add it to an index. The reference has its own.
func TestIndexHasEveryPage(t *testing.T) {
	for _, p := range readPages(t, "docs/*.md") {
		dir := "docs/"
		if path.Dir(p.path) == "docs/reference" && path.Base(p.path) != "README.md" {
			dir = "docs/reference/"
		}
		name := strings.TrimPrefix(p.path, dir)
		if name != "README.md" && !strings.Contains(readFile(t, dir+"README.md"), "]("+name+")") {
			t.Errorf("%sREADME.md has no link to %s", dir, name)
		}
	}
}

func brokenLinks(pages []page, files fs.FS) (problems []string) {
	anchors := map[string]map[string]bool{}
	for _, p := range pages {
		anchors[p.path] = p.anchors()
	}
	for _, p := range pages {
		for i, line := range strings.Split(inlineCode.ReplaceAllString(p.prose, ""), "\n") {
			for _, match := range linkTarget.FindAllStringSubmatch(line, -1) {
				link := match[1]
				if strings.Contains(link, ":") {
					continue // an absolute URL; TestMentions checks those into this repository
				}
				name, anchor, _ := strings.Cut(link, "#")
				target := p.path
				if name != "" {
					target = path.Join(path.Dir(p.path), name)
				}
				if _, err := fs.Stat(files, target); err != nil {
					problems = append(problems, fmt.Sprintf("%s:%d: %s: there is no such file", p.path, i+1, link))
				} else if anchor != "" && !anchors[target][anchor] {
					problems = append(problems, fmt.Sprintf("%s:%d: %s: there is no such heading", p.path, i+1, link))
				}
			}
		}
	}
	return problems
}

// anchors returns the anchors of the headings of p. A repeated heading gets the suffixes -1, -2 and so on.
func (p page) anchors() map[string]bool {
	anchors := map[string]bool{}
	for _, match := range heading.FindAllStringSubmatch(p.prose, -1) {
		first := anchorOf(match[1])
		anchor := first
		for n := 1; anchors[anchor]; n++ {
			anchor = fmt.Sprintf("%s-%d", first, n)
		}
		anchors[anchor] = true
	}
	return anchors
}

func anchorOf(title string) string {
	title = strings.ToLower(linkTarget.ReplaceAllString(title, ""))
	return strings.ReplaceAll(notInAnchor.ReplaceAllString(title, ""), " ", "-")
}
