package main

// Goal: the program accounts for every job, fails if one is lost, and leaves no process or file behind, also after Ctrl-C. Method: the
// test binary runs itself as the program.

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
func runProgram(t *testing.T, started func(*os.Process)) (string, error) {
	tmp := t.TempDir()
	cmd := exec.Command(os.Args[0])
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
	out, err := runProgram(t, func(*os.Process) {})
	require.NoError(t, err, out)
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

func TestLostJobIsAnError(t *testing.T) {
	for _, e := range []entry{{round: 1}, {round: 1, done: true}, {round: 2, started: []int{2}, finished: true}} {
		l := jobLog{jobs: map[string]*entry{"lost": &e, "fine": {round: 1, started: []int{1, 2}, finished: true, done: true}}}
		require.EqualError(t, l.report(io.Discard), "1 confirmed jobs are not done")
	}
}
