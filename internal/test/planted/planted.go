// Package planted checks that a suite finds the bugs that it is there for. The suite lists each bug as an edit of the source, and calls Run
// in its TestPlanted.
//
// An ordinary run only checks that each edit still fits the source. With the flag -planted, the tests of the package are built once more,
// with all bugs in one program. An environment variable switches on one bug at a time. No file of the repository is changed.
//
//	go test ./internal/machine/simulation -planted -v -run 'TestPlanted/a_TTL_passes_late'
package planted

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

var enabled = flag.Bool("planted", false, "build the tests with the planted bugs, each of which they must find")

// variable is the environment variable with the name of the bug that is switched on.
const variable = "PLANTED_BUG"

// Bug is a mistake, and the way in which a suite finds it.
type Bug struct {
	Name  string
	Edits []Edit // at most one for each function
	// Find fails t unless the suite finds the bug. program has the tests of the package, and the bug is on in all processes that t starts.
	Find func(t *testing.T, program string)
}

// Run has a subtest for each bug. t must not be parallel.
func Run(t *testing.T, bugs []Bug) {
	dir := t.TempDir()
	root, err := repositoryRoot()
	require.NoError(t, err)
	files := sources{}
	for _, bug := range bugs {
		for _, edit := range bug.Edits {
			if err := files.plant(filepath.Join(root, edit.File), bug.Name, edit); err != nil {
				t.Errorf("the bug %q no longer fits %s, so adapt it: %v", bug.Name, edit.File, err)
			}
		}
	}
	if !*enabled || t.Failed() {
		return
	}
	buildOnce := sync.OnceValues(func() (string, error) { return build(dir, files) })
	selected := false
	for _, bug := range bugs {
		var buildErr error
		t.Run(bug.Name, func(t *testing.T) {
			selected = true
			var program string
			program, buildErr = buildOnce()
			require.NoError(t, buildErr)
			t.Setenv(variable, bug.Name)
			bug.Find(t, program)
		})
		if buildErr != nil {
			return
		}
	}
	require.True(t, selected, "-run matches no bug")
}

// Fails returns a Find that runs the program with one list of arguments after the other, until a test fails. The output must then match the
// regular expression want.
func Fails(want string, attempts ...[]string) func(*testing.T, string) {
	return func(t *testing.T, program string) {
		for _, args := range attempts {
			args = append([]string{"-test.failfast", "-test.timeout=10m"}, args...)
			out, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput()
			if err == nil {
				continue
			}
			finding := regexp.MustCompile(want).Find(out)
			if finding == nil {
				t.Fatalf("the tests fail (%v), but not with %s:\n%.4000s", err, want, out)
			}
			t.Logf("%.200s", finding)
			return
		}
		t.Error("the bug was not found")
	}
}

// build compiles the tests in the working directory. It sets no compiler flag, so packages without a bug come from the build cache.
func build(dir string, files sources) (program string, _ error) {
	replace := map[string]string{}
	for path, file := range files {
		changed := filepath.Join(dir, fmt.Sprint(len(replace), filepath.Base(path)))
		if err := os.WriteFile(changed, []byte(file.withBugs()), 0o600); err != nil {
			return "", err
		}
		replace[path] = changed
	}
	config, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	overlay := filepath.Join(dir, "overlay.json")
	if err := os.WriteFile(overlay, config, 0o600); err != nil {
		return "", err
	}
	program = filepath.Join(dir, "planted.test")
	out, err := exec.Command("go", "test", "-c", "-vet=off", "-ldflags=-s -w", "-overlay", overlay, "-o", program, ".").CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("the planted bugs do not compile: %w\n%s", err, out)
	}
	return program, nil
}

// repositoryRoot searches upwards from the working directory, since -trimpath hides the paths of source files.
func repositoryRoot() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for {
		_, err := os.Stat(filepath.Join(dir, "internal", "test", "planted"))
		if err == nil || dir == filepath.Dir(dir) {
			return dir, err
		}
		dir = filepath.Dir(dir)
	}
}
