//go:build ci

package citest

// Goal: a release is made whole or not at all. Method: .ci/release runs in a small repository with the modules' names. It compiles nothing
// here, since a stand-in takes the place of .ci/archives; .ci/check-release runs the real one.

import (
	"os"
	"path/filepath"
	"testing"
)

func newUnreleased(t *testing.T) repository {
	const root = "github.com/boursemq/bourse"
	r := repository{t, t.TempDir()}
	if err := os.CopyFS(filepath.Join(r.dir, ".ci"), os.DirFS("../../../.ci")); err != nil {
		t.Fatal(err)
	}
	r.write(".ci/archives", "#!/bin/sh\nmkdir $2 && git log -1 --format=%s $3 >$2/built && eval \"$WHILE_BUILDING\"\n")
	r.write(".gitignore", "/dist/\n")
	r.write("go.mod", "module "+root+"\n")
	r.write("go.sum", "")
	r.write("bourse.go", "package bourse\n")
	r.write("replicate/go.mod", "module "+root+"/replicate\ngo 1.26.0\nrequire "+root+" v0.0.0-20260101000000-000000000000\n"+
		"replace "+root+" => ../\n")
	r.write("replicate/node.go", "package replicate\nimport _ \""+root+"\"\n")
	r.write("bench/go.mod", "module "+root+"/bench\ngo 1.26.0\nrequire "+root+" v0.0.0\nrequire "+root+"/replicate v0.0.0\n"+
		"replace "+root+" => ../\nreplace "+root+"/replicate => ../replicate\n")
	r.write("CHANGELOG.md", "## Unreleased\n\n### Added\n\n## abc\n\n### Fixed\n")
	r.write("docs/reference/upgrading.md", "| `timers` | unreleased | text |\n")
	r.write(".ci/checks", "PREVIOUS=abc\n")
	r.write("deploy/helm/bourse/Chart.yaml", "apiVersion: v2\nversion: 0.0.0\nappVersion: main\n")
	r.must("git init -q && git config user.name test && git config user.email test@localhost && git add . && git commit -qm first")
	return r
}

func TestRelease(t *testing.T) {
	newUnreleased(t).check("", []scriptCase{
		{"a bad version", ".ci/release v0.01.0", true, "name a version"},
		{"a release", ".ci/release v0.1.0", false, "git push --atomic origin main v0.1.0 replicate/v0.1.0\n$"},
		{"its tags and archives", "git tag --points-at HEAD^; cat dist/v0.1.0/built; git status --porcelain", false,
			"^replicate/v0.1.0\nv0.1.0\nrelease: v0.1.0\n$"},
		{"the tagged module", "git show v0.1.0:replicate/go.mod", false, `bourse v0.1.0\n$`},
		{"a checkout of the tag builds", `git checkout -q v0.1.0 && GOWORK= GOPROXY=off go list -C replicate -deps . &&
			git status --porcelain && git checkout -q -`, false, "^github.com/boursemq/bourse\ngithub.com/boursemq/bourse/replicate\n$"},
		{"only the tag has a workspace", "git ls-files '*go.work*'", false, "^$"},
		{"the tagged changelog", "git show v0.1.0:CHANGELOG.md v0.1.0:docs/reference/upgrading.md", false,
			`^## 0.1.0 \(\d+ \w+ \d{4}\)\n\n### Added in 0.1.0\n\n## abc\n\n### Fixed\n\| .timers. \| 0.1.0 \|`},
		{"the tagged chart", "git show v0.1.0:deploy/helm/bourse/Chart.yaml", false,
			"^apiVersion: v2\nversion: 0.1.0\nappVersion: \"0.1.0\"\n$"},
		{"the work goes on", "cat .ci/checks CHANGELOG.md replicate/go.mod", false,
			`(?s)^PREVIOUS=v0.1.0\n## Unreleased\n\n## 0.1.0 .*bourse => ../\n$`},
		{"an unpublished module still builds", "GOFLAGS=-mod=readonly go list -C bench -m all && .ci/install --list", false,
			"\n.\nreplicate\n$"},
		{"the same version again", ".ci/release v0.1.0", true, "has tags already"},
		{"a candidate without archives", "PLATFORMS= .ci/release v0.2.0-rc.1 >/dev/null && ls dist && git diff HEAD~2 CHANGELOG.md", false,
			"^v0.1.0\n$"},
	})
}

func TestModulesRequireACurrentRoot(t *testing.T) {
	const (
		release = `git commit -qam release --allow-empty && echo "PREVIOUS=$(git rev-parse --short HEAD)" >.ci/checks && `
		raise   = `eval "$(.ci/install --current 2>&1 | tail -n 2)" && `
		check   = ".ci/install --current"
	)
	newUnreleased(t).check("", []scriptCase{
		{"a commit that does not exist", release + check, true, "replicate requires .*-000000000000, which is not in the history"},
		{"the printed command requires the release itself", raise + check, false, "^$"},
		{"the next release", release + check, true, "replicate requires .*, which is older than the release"},
		{"a commit after the release", "git commit -qam later && " + raise + check, false, "^$"},
		{"a tagged release", "git commit -qam raise && PLATFORMS= .ci/release v0.1.0 >/dev/null && " + check, false, "^$"},
		{"a candidate", "PLATFORMS= .ci/release v0.2.0-rc.1 >/dev/null && " + check, false, "^$"},
		{"a tag before the release", release + check, true, "replicate requires the root version v0.2.0-rc.1, which is older"},
	})
}

func TestFailedReleaseLeavesNothing(t *testing.T) {
	const leftovers = ` .ci/release v0.1.0 >/dev/null 2>&1 && echo passed
		git tag; ls dist 2>/dev/null; git status --porcelain; git worktree list | wc -l; git log -1 --format=%s`
	newUnreleased(t).check("", []scriptCase{
		{"a build fails", "WHILE_BUILDING=false" + leftovers, false, "^1\nfirst\n$"},
		{"it is terminated", `WHILE_BUILDING='kill $PPID'` + leftovers, false, "^(.*Terminated.*\n)?1\nfirst\n$"},
		{"the branch moves on", `WHILE_BUILDING="git -C $PWD commit -q --allow-empty -m second"` + leftovers, false, "^1\nsecond\n$"},
	})
}
