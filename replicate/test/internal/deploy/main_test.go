//go:build linux && long

package deploy

// Goal: what deploy/ describes runs as the manual says, loses nothing that was confirmed, and needs a person only to replace its data.
// Method: see the package comment.

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/replicate/test/internal/faults/world"
)

var (
	helmProgram    = flag.String("helm", "", "the path of helm; without it the tests are skipped")
	composeProgram = flag.String("compose", "", "the path of docker-compose")
	workDir        = flag.String("images", "", "a directory for the images, which are built if it lacks them; default: a temporary one")
	chartDir       = flag.String("chart", repository+"/deploy/helm/bourse", "the chart")
	previous       = flag.String("previous", "", "the commit of the last release")
	hangTimeout    = flag.Duration("hang-timeout", 4*time.Minute, "after how long a wait counts as a hang")
)

const (
	repository  = "../../../.."
	scenarioEnv = "BOURSE_DEPLOY_SCENARIO"
)

func TestMain(m *testing.M) {
	flag.Parse()
	if name := os.Getenv(scenarioEnv); name != "" {
		scenarios[name](newSite(flag.Arg(0)))
		return
	}
	if *workDir == "" && *helmProgram != "" {
		dir, err := os.MkdirTemp("", "bourse-deploy-")
		must(err)
		defer os.RemoveAll(dir)
		*workDir = dir
	}
	m.Run()
}

func needTools(t *testing.T) {
	if *helmProgram == "" {
		t.Skip("needs -helm; see .ci/check cluster/chart")
	}
}

// play runs a scenario in a process of its own, and returns what that has printed. After a failure the transcript stays.
func play(t *testing.T, scenario string, flags ...string) (output, transcript string, _ error) {
	require.NoError(t, buildImages())
	dir, err := os.MkdirTemp(*workDir, scenario+"-")
	require.NoError(t, err)
	defer os.RemoveAll(dir)
	log, err := os.CreateTemp("", "bourse-deploy-"+scenario+"-*.log")
	require.NoError(t, err)
	defer log.Close()
	self, err := os.Executable()
	require.NoError(t, err)
	common := []string{"-helm", *helmProgram, "-compose", *composeProgram, "-images", *workDir, "-hang-timeout", hangTimeout.String()}
	cmd := exec.Command(self, slices.Concat(common, flags, []string{dir})...)
	cmd.Env = []string{scenarioEnv + "=" + scenario, "PATH=" + os.Getenv("PATH"), "HOME=" + dir}
	cmd.ExtraFiles = []*os.File{log}
	world.Isolate(cmd)
	printed, err := cmd.CombinedOutput()
	if err == nil {
		os.Remove(log.Name())
	}
	return string(printed), log.Name(), err
}

// TestImages builds the images alone, for later runs with the same -images.
func TestImages(t *testing.T) {
	needTools(t)
	require.NoError(t, buildImages())
}

func TestScenarios(t *testing.T) {
	needTools(t)
	for _, name := range slices.Sorted(maps.Keys(scenarios)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			output, transcript, err := play(t, name)
			t.Log("\n" + output)
			if err != nil {
				t.Errorf("%v; the output of all containers is in %s", err, transcript)
			}
		})
	}
}

// TestPlanted requires that a scenario fails, in the right way, for each mistake in a copy of the chart.
func TestPlanted(t *testing.T) {
	needTools(t)
	for _, bug := range []struct{ name, file, right, wrong, scenario, failure string }{
		{"ready-addresses", "services.yaml", "publishNotReadyAddresses: true", "", "upgrade", "waiting for all pods to be ready"},
		{"no-reservation", "statefulset.yaml", "- prestop", "- version", "upgrade", "is being stopped while only 1 other"},
		{"role", "rbac.yaml", "verbs: [get]", "verbs: [list]", "scaling", "taken for a restart"},
		{"new-secret", "secret.yaml", "{{- if $former }}", "{{- if false }}", "upgrade", "Secret/bourse is immutable"},
		{"no-rollout-check", "_rollout.tpl", "if and $down $replaced", "if false", "rollout", "helm does not refuse"},
		{"unknown-field", "statefulset.yaml", "serviceAccountName:", "serviceAcountName:", "upgrade", "unknown field"},
	} {
		t.Run(bug.name, func(t *testing.T) {
			t.Parallel()
			chart := filepath.Join(t.TempDir(), "bourse")
			require.NoError(t, os.CopyFS(chart, os.DirFS(*chartDir)))
			file := filepath.Join(chart, "templates", bug.file)
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			require.Contains(t, string(text), bug.right)
			require.NoError(t, os.WriteFile(file, []byte(strings.Replace(string(text), bug.right, bug.wrong, 1)), 0o600))
			output, transcript, err := play(t, bug.scenario, "-chart", chart, "-hang-timeout", "90s")
			require.Error(t, err, output)
			require.Regexp(t, "FAILED: .*"+regexp.QuoteMeta(bug.failure), output)
			os.Remove(transcript)
		})
	}
}

// fail ends the process of a scenario, and with it all containers. Any goroutine may call it.
func fail(format string, args ...any) {
	fmt.Printf("FAILED: "+format+"\n", args...)
	os.Exit(1)
}

func must(errs ...error) {
	for _, err := range errs {
		if err != nil {
			panic(err)
		}
	}
}

// expect fails unless ok is true.
func expect(ok bool, format string, args ...any) {
	if !ok {
		fail(format, args...)
	}
}

// run runs a program of the host, and returns its standard output.
func run(program string, args ...string) string {
	var errs strings.Builder
	cmd := exec.Command(program, args...)
	cmd.Stderr = &errs
	out, err := cmd.Output()
	expect(err == nil, "%s %q: %v\n%s%s", program, args, err, errs.String(), out)
	return string(out)
}
