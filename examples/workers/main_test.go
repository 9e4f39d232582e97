//go:build ci || long

package main

// Goal: the program accounts for every job, no deploy disturbs one, and no process or file is left behind, also after Ctrl-C. Method:
// the test binary runs itself as the program.

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

const childEnv = "WORKERS_TEST_CHILD"

func TestMain(m *testing.M) {
	if os.Getenv(childEnv) == "" {
		m.Run()
		return
	}
	main()
}

// runProgram calls started when the processes run. It returns when all of them have ended, since each holds the pipe open.
func runProgram(t *testing.T, started func(*os.Process), args ...string) (string, error) {
	tmp := t.TempDir()
	cmd := exec.Command(os.Args[0], args...)
	cmd.Env = append(os.Environ(), childEnv+"=1", "TMPDIR="+tmp, "TMP="+tmp)
	pipe, err := cmd.StdoutPipe()
	require.NoError(t, err)
	cmd.Stderr = cmd.Stdout
	require.NoError(t, cmd.Start())
	var out strings.Builder
	testenv.Within("the end of all processes", func() {
		for lines := bufio.NewScanner(pipe); lines.Scan(); {
			out.WriteString(lines.Text() + "\n")
			if strings.HasPrefix(lines.Text(), "started") {
				started(cmd.Process)
			}
		}
	})
	exit := cmd.Wait()
	left, err := os.ReadDir(tmp)
	require.NoError(t, err)
	require.Empty(t, left)
	return out.String(), exit
}

func TestEveryJobIsDone(t *testing.T) {
	t.Parallel()
	// A busy computer can hold a process up for most of a short lease. Only that is excused, and a bug would also show with a long one.
	heldUp := regexp.MustCompile(`more than half of the lease|was not renewed in time`)
	var out string
	var err error
	for _, lease := range []string{"1500ms", "10s", "1m"} {
		out, err = runProgram(t, func(*os.Process) {}, "-lease", lease)
		if err == nil || !heldUp.MatchString(out) {
			break
		}
		t.Logf("with a lease of %s:\n%s", lease, out)
	}
	require.NoError(t, err, out)
	require.Len(t, regexp.MustCompile(`(?m)^deploy \d: killed the web process under [1-9]`).FindAllString(out, -1), 3, out)
	require.Len(t, regexp.MustCompile(`(?m)^deploy \d: stopped the web process under [1-9]`).FindAllString(out, -1), 2, out)
	require.Regexp(t, `\n\d{3} jobs during the deploys: 0 handlers cancelled, 0 ran twice\n`, out)
	totals := regexp.MustCompile(`(?s)killed worker 1.*killed the web process.*\n(\d{3,}) jobs confirmed, (\d+) done, 0 lost\n`)
	require.Regexp(t, totals, out)
	counts := totals.FindStringSubmatch(out)
	require.Equal(t, counts[1], counts[2])
}

func TestInterrupt(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("a process cannot be sent an interrupt")
	}
	t.Parallel()
	out, err := runProgram(t, func(p *os.Process) { require.NoError(t, p.Signal(os.Interrupt)) })
	require.EqualError(t, err, "exit status 1", out)
	require.Contains(t, out, "interrupt")
}

func TestDisturbedJobIsAnError(t *testing.T) {
	for want, e := range map[string]entry{
		"a deploy has cancelled a handler: why": {round: 2, started: []int{2, 2}, finished: true, done: true, cancelled: "why"},
		"the deploys have repeated 1 jobs":      {round: 2, started: []int{2, 2}, finished: true, done: true},
	} {
		l := jobLog{jobs: map[string]*entry{"disturbed": &e}}
		require.EqualError(t, l.report(io.Discard), want)
	}
}

func TestLostJobIsAnError(t *testing.T) {
	for _, e := range []entry{{round: 1}, {round: 1, done: true}, {round: 2, started: []int{2}, finished: true}} {
		l := jobLog{jobs: map[string]*entry{"lost": &e, "fine": {round: 1, started: []int{1, 2}, finished: true, done: true}}}
		require.EqualError(t, l.report(io.Discard), "1 confirmed jobs are not done")
	}
}
