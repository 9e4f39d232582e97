//go:build ci

// Package citest tests the scripts in .ci. It needs bash and git, so it is behind a build tag: go test -tags ci ./internal/test/citest
package citest

// Goal: a refused download skips the steps of one module only if the last release used that version, and every other failure fails the
// run. Method: the real scripts run in a small repository with a root module and a module "replicate". The latter depends on two modules
// that a proxy on loopback serves, refuses or corrupts.

import (
	"archive/zip"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// answers overrides the proxy's answers, by the path of the request.
type answers map[string]http.HandlerFunc

const (
	raft   = "/example.com/!raft/@v/v1.0.0" // the proxy protocol escapes capitals
	gossip = "/example.com/gossip/@v/v1.0.0"
	raised = "/example.com/gossip/@v/v1.1.0"
)

func status(code int, text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { http.Error(w, text, code) }
}

var refuse = status(http.StatusForbidden, "This module version is not available.")

func hangUp(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }

func tamper(w http.ResponseWriter, r *http.Request) { serveModule(w, r, "// changed\n") }

// serveModule serves any version of any module. The module has one package, whose file ends with extra.
func serveModule(w http.ResponseWriter, r *http.Request, extra string) {
	module, file, _ := strings.Cut(strings.ReplaceAll(r.URL.Path[1:], "!r", "R"), "/@v/")
	version := strings.TrimSuffix(file, path.Ext(file))
	goMod := "module " + module + "\n\ngo 1.26\n"
	switch path.Ext(file) {
	case ".info":
		fmt.Fprintf(w, `{"Version": %q}`, version)
	case ".mod":
		fmt.Fprint(w, goMod)
	case ".zip":
		archive := zip.NewWriter(w)
		defer archive.Close()
		for name, text := range map[string]string{"go.mod": goMod, "p.go": "package p\n" + extra} {
			f, _ := archive.Create(module + "@" + version + "/" + name)
			fmt.Fprint(f, text)
		}
	default:
		http.NotFound(w, r)
	}
}

// repository is a git repository with the scripts of .ci.
type repository struct {
	*testing.T
	dir string
}

// newRepository returns a repository whose only commit is recorded as its release.
func newRepository(t *testing.T) repository {
	r := repository{t, t.TempDir()}
	if err := os.CopyFS(filepath.Join(r.dir, ".ci"), os.DirFS("../../../.ci")); err != nil {
		t.Fatal(err)
	}
	r.write("README.md", "```sh\ngo test ./...\n(cd replicate && go build ./...)\n```\n")
	r.write("docs/empty.md", "")
	r.write("go.mod", "module example.com/root\n\ngo 1.26\n")
	r.write("root_test.go", "package root\n\nimport \"testing\"\n\nfunc TestRoot(*testing.T) {}\n")
	r.write("replicate/go.mod", "module example.com/replicate\n\ngo 1.26\n")
	r.write("replicate/r.go", "package replicate\n\nimport (\n\t_ \"example.com/Raft\"\n\t_ \"example.com/gossip\"\n)\n")
	r.must(`go get -C replicate example.com/Raft@v1.0.0 example.com/gossip@v1.0.0 && go mod tidy -C replicate &&
		git init -q && git add . && git -c user.name=test -c user.email=test@localhost commit -qm release && .ci/modules release HEAD`)
	return r
}

func (r repository) write(name, text string) {
	name = filepath.Join(r.dir, name)
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		r.Fatal(err)
	}
	if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
		r.Fatal(err)
	}
}

// run runs a shell command with an empty module cache, against a proxy that gives these answers.
func (r repository) run(special answers, command string) (output string, err error) {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if answer := special[req.URL.Path]; answer != nil {
			answer(w, req)
			return
		}
		serveModule(w, req, "")
	}))
	defer proxy.Close()
	cmd := exec.Command("bash", "-c", command)
	cmd.Dir = r.dir
	cmd.Env = append(os.Environ(), "GOPROXY="+proxy.URL, "GONOPROXY=none", "GOSUMDB=off", "GOWORK=off", "GOTOOLCHAIN=local",
		"GOMODCACHE="+r.TempDir(), "GOFLAGS=-modcacherw", "GIT_CONFIG_GLOBAL="+os.DevNull, "KEEP_GOING=", "TMPDIR="+r.TempDir())
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (r repository) must(command string) {
	r.Helper()
	if out, err := r.run(nil, command); err != nil {
		r.Fatalf("%s: %v\n%s", command, err, out)
	}
}

func TestRun(t *testing.T) {
	const (
		steps = ".ci/run format tests build:replicate readme:replicate"
		raise = "go get -C replicate example.com/gossip@v1.1.0 && go mod tidy -C replicate"

		// How the output ends.
		summary = `slowest packages\n +\d+  \.\n(?s:.*)  total\n=== \d steps passed\nok  \texample.com/root\t.*\n`
		passed  = `(?s:readme:replicate: passed.*)` + summary + `$`
		notRun  = summary + `NOT RUN.*: download:replicate build:replicate readme:replicate\n$`
		failed  = `=== FAILED: download:replicate\n$`
	)
	for _, c := range []struct {
		name    string
		change  string // a shell command, run after the release
		answers answers
		want    string
	}{
		{"all is served", "", nil, passed},
		{"the source of a released version is refused", "", answers{raft + ".zip": refuse}, notRun},
		{"its go.mod is refused", "", answers{raft + ".mod": refuse}, notRun},
		{"two are refused", "", answers{raft + ".info": refuse, gossip + ".zip": refuse}, notRun},
		{"refused in a clone without the release's commit", "rm -rf .git && git init -q && git add .", answers{raft + ".zip": refuse}, notRun},
		{"a new version is refused", raise, answers{raised + ".zip": refuse}, "gossip@v1.1.0 was refused(?s:.*)" + failed},
		{"a new and a released version are refused", raise, answers{raft + ".mod": refuse, raised + ".zip": refuse}, failed},
		{"the next release has the new version", raise + " && git -c user.name=test -c user.email=test@localhost commit -qam next && .ci/modules release HEAD", answers{raised + ".zip": refuse}, notRun},
		{"only another module's release had the version", "sed -i 's/^replicate /other /' .ci/released", answers{raft + ".zip": refuse}, failed},
		{"the release needed only its go.mod", "sed -i 's#v1.0.0$#&/go.mod#' .ci/released", answers{raft + ".zip": refuse}, failed},
		{"403 for another reason", "", answers{raft + ".zip": status(http.StatusForbidden, "Log in first.")}, failed},
		{"a server error", "", answers{raft + ".zip": status(http.StatusBadGateway, "This module version is not available.")}, failed},
		{"a network error beside a refusal", "", answers{raft + ".zip": refuse, gossip + ".zip": hangUp}, failed},
		{"a checksum mismatch beside a refusal", "", answers{raft + ".zip": refuse, gossip + ".zip": tamper},
			"checksum mismatch(?s:.*)" + failed},
		{"go.mod is not tidy", "sed -i /gossip/d replicate/r.go", nil, failed},
		{"a test fails beside a refusal", "sed -i 's/(\\*testing.T) {}/(t *testing.T) { t.Fail() }/' root_test.go",
			answers{raft + ".zip": refuse}, `--- FAIL: TestRoot(?s:.*)=== FAILED: tests\n$`},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			r := newRepository(t)
			r.must(c.change)
			out, err := r.run(c.answers, steps)
			if (err != nil) != strings.Contains(c.want, "FAILED") || !regexp.MustCompile(c.want).MatchString(out) {
				t.Errorf("error %v; want output that matches %s\n%s", err, c.want, out)
			}
		})
	}
}

// prelude begins a script that declares its own steps.
const prelude = `set -euo pipefail; scratch=$(mktemp -d -p .); JOBS=2; . .ci/scheduler; `

// scriptCase is a shell script, whether it must fail, and a regular expression that its output must match.
type scriptCase struct {
	name, script string
	fails        bool
	want         string
}

// check runs each script after the text before.
func (r repository) check(before string, cases []scriptCase) {
	r.Helper()
	for _, c := range cases {
		out, err := r.run(nil, before+c.script)
		if (err != nil) != c.fails || !regexp.MustCompile(c.want).MatchString(out) {
			r.Errorf("%s: error %v; want output that matches %s\n%s", c.name, err, c.want, out)
		}
	}
}

func TestScheduler(t *testing.T) {
	newRepository(t).check(prelude, []scriptCase{
		{"the steps of a lane run at once", `mkfifo pipe; step a cpu - "" cat pipe; step b cpu - "" cp go.mod pipe; run_steps`, false,
			"2 steps passed"},
		{"a step waits for the one that it follows", `step a cpu - "" true; step b wait - a true; run_steps`, false,
			`a: passed.*\n=== b: started`},
		{"a step of the lane alone has the machine to itself",
			`step a cpu - "" true; step b alone - "" true; step c wait - "" true; step d alone - "" true; step e cpu - b true; run_steps`, false,
			`^(=== [ac]: .*\n){4}=== b: started.*\n=== b: passed.*\n=== d: started.*\n=== d: passed.*\n=== e: started`},
		{"a step ends at its first failing command", `f() { false; true; }; step a cpu - "" f; step b cpu - a true; run_steps`, true,
			"not started: b\n=== FAILED: a"},
		{"only a download can be refused", `step a cpu - "" exit 75; run_steps`, true, "FAILED: a"},
		{"a step needs each of its modules", `step get wait m "" exit 75; download_of[m]=get; step a cpu "l m" "" false; run_steps a`,
			false, "NOT RUN.*: get a\n$"},
		{"the times are listed", `step a cpu - "" true; run_steps`, false, `CPU s  step\n( +\d+){3}  a\n( +\d+){2}  total\n`},
		{"a long output is cut to its first failure",
			`f() { seq 1000; echo "panic: first"; seq 200000; echo "panic: second"; false; }; step a cpu - "" f; run_steps`, true,
			`\[975 lines left out\]\n(\d+\n){25}panic: first\n(\d+\n){74}\[199907 lines left out\]\n(\d+\n){19}panic: second\n`},
		{"all of it is kept", `f() { seq 5000; false; }; step a/b cpu - "" f; (run_steps) || cat $TMPDIR/bourse-ci-*.log | wc -l`, false,
			`\n75\n\[4905 lines left out\]\n(?s:.*)FAILED: a/b\n5000\n$`},
		{"an unknown step is an error", `step a cpu - "" true; run_steps a b`, true, "there is no step b"},
	})
}
