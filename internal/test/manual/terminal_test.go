//go:build ci

package manual

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// pageAddress is where the programs of the manual listen, and pageMetrics where they serve their metrics. The test moves them to free
// ports with the variables ADDR and METRICS_ADDR.
const (
	pageAddress = "127.0.0.1:8080"
	pageMetrics = "127.0.0.1:8081"
)

var (
	goRun     = regexp.MustCompile(`^\$ ((?:\w+=\S+ )*)go run \.(.*)$`)
	listening = regexp.MustCompile(`listening address=(\S+)`)
	metricsAt = regexp.MustCompile(`serving metrics address=(\S+)`)
)

// terminal plays the transcripts of one page, in one working directory. A transcript has these lines:
//
//	$ NAME=value go run . ARGS   starts the program in the background, after its previous run has ended
//	$ COMMAND                    runs any other command with bash, which must succeed
//	^C                           interrupts the program, which must then end with status 0
//	anything else                is a part of a line of output, in which … stands for any text
//
// Output belongs to the COMMAND above it in the same transcript, and otherwise to the program. The terminal waits for each line. Lines may
// come in any order, since several goroutines write them, and there may be further lines.
type terminal struct {
	t   *testing.T
	ctx context.Context
	dir string

	// These describe the running program. cmd is nil if there is none.
	cmd         *exec.Cmd
	output      *output
	address     string
	metrics     string
	interrupted bool
}

func newTerminal(t *testing.T) *terminal {
	ctx, cancel := testenv.Context(context.Background())
	term := &terminal{t: t, ctx: ctx, dir: t.TempDir()}
	t.Cleanup(func() {
		cancel() // kills the program
		if term.cmd != nil {
			term.cmd.Wait()
		}
	})
	return term
}

// play plays a transcript, in which `go run .` stands for binary with the environment variable selector.
func (term *terminal) play(transcript block, binary, selector string) {
	from := term.output
	for line := range strings.SplitSeq(strings.TrimSpace(transcript.text), "\n") {
		start := goRun.FindStringSubmatch(line)
		switch {
		case start != nil:
			term.awaitExit()
			term.start(binary, strings.Fields(start[2]), append(strings.Fields(start[1]), selector))
			from = term.output
		case strings.HasPrefix(line, "$ "):
			if term.interrupted { // a shell shows its prompt only then
				term.awaitExit()
			}
			from = term.runCommand(transcript, line[2:])
		case line == "^C":
			require.NotNil(term.t, term.cmd, "%s: no program is running", transcript)
			require.NoError(term.t, term.cmd.Process.Signal(os.Interrupt))
			term.interrupted = true
			from = term.output
		default:
			require.NotNil(term.t, from, "%s: no program is running", transcript)
			found, ok := from.await(strings.NewReplacer(pageAddress, "…", pageMetrics, "…").Replace(line))
			require.True(term.t, ok, "%s: the output lacks\n%s\nIt is:\n%s", transcript, line, &from.all)
			if match := listening.FindStringSubmatch(found); match != nil {
				term.address = match[1]
			}
			if match := metricsAt.FindStringSubmatch(found); match != nil {
				term.metrics = match[1]
			}
		}
	}
}

func (term *terminal) start(binary string, args, env []string) {
	cmd := exec.CommandContext(term.ctx, binary, args...)
	cmd.Dir = term.dir
	cmd.Env = slices.Concat(os.Environ(), env, []string{"ADDR=127.0.0.1:0", "METRICS_ADDR=127.0.0.1:0", "DATA_DIR="})
	pipe, err := cmd.StdoutPipe()
	require.NoError(term.t, err)
	cmd.Stderr = cmd.Stdout
	require.NoError(term.t, cmd.Start())
	term.cmd = cmd
	term.output = &output{lines: bufio.NewScanner(pipe)}
}

// awaitExit waits until the program, if one was started, has ended with status 0.
func (term *terminal) awaitExit() {
	if term.cmd == nil {
		return
	}
	for term.output.read() {
	}
	err := term.cmd.Wait()
	term.cmd = nil
	term.address = ""
	term.metrics = ""
	term.interrupted = false
	require.NoError(term.t, err, "the program's output is:\n%s", &term.output.all)
}

func (term *terminal) runCommand(transcript block, command string) *output {
	if strings.Contains(command, pageAddress) {
		require.NotEmpty(term.t, term.address, "%s: the page has not shown that the program is listening", transcript)
	}
	if strings.Contains(command, pageMetrics) {
		require.NotEmpty(term.t, term.metrics, "%s: the page has not shown that the program serves metrics", transcript)
	}
	moved := strings.NewReplacer(pageAddress, term.address, pageMetrics, term.metrics).Replace(command)
	cmd := exec.CommandContext(term.ctx, "bash", "-c", moved)
	cmd.Dir = term.dir
	cmd.Env = append(os.Environ(), "no_proxy=*")
	text, err := cmd.CombinedOutput()
	require.NoError(term.t, err, "%s: %s\n%s", transcript, command, text)
	return &output{lines: bufio.NewScanner(strings.NewReader(string(text)))}
}

// output is what a process prints.
type output struct {
	lines     *bufio.Scanner
	unmatched []string        // lines that were read, and that no call of await has returned
	all       strings.Builder // all that was read, for the message of a failure
}

// read waits for one more line, and returns false at the end of the output.
func (o *output) read() bool {
	if !o.lines.Scan() {
		return false
	}
	o.unmatched = append(o.unmatched, o.lines.Text())
	o.all.WriteString(o.lines.Text() + "\n")
	return true
}

// await returns a line that contains pattern, or false if the output ends without one. It returns each line only once.
func (o *output) await(pattern string) (line string, ok bool) {
	want := regexp.MustCompile(strings.ReplaceAll(regexp.QuoteMeta(pattern), "…", ".*"))
	for {
		if i := slices.IndexFunc(o.unmatched, want.MatchString); i >= 0 {
			line = o.unmatched[i]
			o.unmatched = slices.Delete(o.unmatched, i, i+1)
			return line, true
		}
		if !o.read() {
			return "", false
		}
	}
}
