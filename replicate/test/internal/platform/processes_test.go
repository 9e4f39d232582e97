package platform

// Goal: the program of docs/cluster/start.md works as that page says. Method: it is built, and runs as real processes on loopback. The test
// uses only its environment, its HTTP port, its output and signals.

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

var scaleProcesses = flag.Bool("processes", false, "scale real processes up and down, which takes minutes")

func TestProgram(t *testing.T) {
	testenv.NotQuick(t)
	f := newFleet(t)
	first := f.start(1)[0]
	testkit.Until(t, "a node without a quorum is live", func() bool { return first.call("GET", "/health/live") == nil })
	require.Error(t, first.call("GET", "/health/ready"))
	f.start(expect - 1)
	f.awaitReady()
	f.awaitJobs(20)
	f.checkJobs()
	f.stop(f.running...)
}

func TestProcessesScale(t *testing.T) {
	if !*scaleProcesses {
		t.Skip("takes minutes: -processes")
	}
	for _, c := range []struct {
		size  int
		first order
	}{{5, newest}, {12, oldest}} {
		t.Run(fmt.Sprint(c.size, ",", c.first), func(t *testing.T) {
			f := newFleet(t)
			f.start(expect)
			f.awaitReady()
			f.awaitJobs(100)
			f.start(c.size - expect)
			f.awaitReady()
			f.awaitJobs(500)
			if c.first == oldest {
				f.stop(f.running[:c.size-expect]...)
			} else {
				f.stop(f.running[expect:]...)
			}
			stopped := time.Now()
			testkit.Until(t, "each instance is safe to stop", func() bool {
				return !slices.ContainsFunc(f.running, func(p *realProcess) bool { return p.call("GET", "/health/safe-to-stop") != nil })
			})
			t.Logf("each instance is safe to stop after %v", time.Since(stopped).Round(time.Second))
			f.kill(f.running[0])
			f.awaitJobs(500)
			f.checkJobs()
			f.stop(f.running...)
		})
	}
}

// fleet is the processes of a test, each under a light load once it is ready. Its methods are for the test's goroutine.
type fleet struct {
	t       *testing.T
	binary  string
	running []*realProcess // oldest first
	started int
	workers sync.WaitGroup // the goroutines that send requests and read output

	loading  context.Context
	stopLoad context.CancelFunc

	mu        sync.Mutex // guards the fields below
	output    []string   // all but the lines of jobs
	published int
	confirmed map[string]bool
	done      map[string]bool
	slowest   time.Duration
}

type realProcess struct {
	name, raft, http string

	cmd       *exec.Cmd
	signalled context.Context
	signal    context.CancelFunc
	exited    chan struct{} // closed at the end of its output
}

func newFleet(t *testing.T) *fleet {
	f := &fleet{t: t, binary: filepath.Join(t.TempDir(), "app.exe"), confirmed: map[string]bool{}, done: map[string]bool{}}
	out, err := exec.Command("go", "build", "-o", f.binary, program).CombinedOutput()
	require.NoError(t, err, "%s", out)
	f.loading, f.stopLoad = context.WithCancel(t.Context())
	t.Cleanup(func() {
		f.workers.Wait() // the context of the test has ended, which kills the processes
		if t.Failed() || *scaleProcesses {
			t.Log(strings.Join(f.output, "\n"))
		}
	})
	return f
}

// start starts n processes. Their Join is what a DNS name for all instances would resolve to.
func (f *fleet) start(n int) (started []*realProcess) {
	for range n {
		p := &realProcess{name: fmt.Sprint("web-", f.started), raft: testkit.FreeAddress(f.t), http: testkit.FreeAddress(f.t)}
		f.started++
		started = append(started, p)
	}
	f.running = append(f.running, started...)
	var join []string
	for _, p := range f.running {
		join = append(join, p.raft)
	}
	for _, p := range started {
		p.cmd = exec.CommandContext(f.t.Context(), f.binary)
		p.cmd.Env = []string{
			"BOURSE_NAME=" + p.name, "BOURSE_DIR=" + f.t.TempDir(), "BOURSE_JOIN=" + strings.Join(join, ","), "BOURSE_EXPECT=3",
			"BOURSE_SECRET=" + secret, "BOURSE_RAFT_LISTEN=" + p.raft, "ADDR=" + p.http,
		}
		output, err := p.cmd.StderrPipe()
		require.NoError(f.t, err)
		require.NoError(f.t, p.cmd.Start())
		p.signalled, p.signal = context.WithCancel(f.loading)
		p.exited = make(chan struct{})
		f.workers.Go(func() {
			defer close(p.exited)
			f.read(p, bufio.NewScanner(output))
			_ = p.cmd.Wait() // stop looks at the status
		})
		f.workers.Go(func() { f.load(p) })
	}
	return started
}

var mailTo = regexp.MustCompile(`mail to "(\d+)"`)

func (f *fleet) read(p *realProcess, lines *bufio.Scanner) {
	for lines.Scan() {
		f.mu.Lock()
		if match := mailTo.FindStringSubmatch(lines.Text()); match != nil {
			f.done[match[1]] = true
		} else {
			f.output = append(f.output, p.name+" "+lines.Text())
		}
		f.mu.Unlock()
	}
}

// load sends numbered requests from the first one that succeeds, until the process gets a signal.
func (f *fleet) load(p *realProcess) {
	serves := false
	for tick := time.Tick(50 * time.Millisecond); p.signalled.Err() == nil; <-tick {
		if !serves && p.call("GET", "/health/ready") != nil {
			continue
		}
		f.mu.Lock()
		f.published++
		n := fmt.Sprint(f.published)
		f.mu.Unlock()
		began := time.Now()
		err := p.call("POST", "/mail/"+n)
		if err != nil && serves && p.signalled.Err() == nil {
			f.t.Errorf("a request to %s has failed: %v", p.name, err)
		}
		if err == nil {
			serves = true
			f.mu.Lock()
			f.confirmed[n] = true
			f.slowest = max(f.slowest, time.Since(began))
			f.mu.Unlock()
		}
	}
}

func (p *realProcess) call(method, path string) error {
	request, err := http.NewRequest(method, "http://"+p.http+path, nil)
	if err != nil {
		return err
	}
	response, err := (&http.Client{Timeout: testkit.Timeout}).Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("the status is %s", response.Status)
	}
	return nil
}

func (f *fleet) awaitReady() {
	for _, p := range f.running {
		testkit.Until(f.t, p.name+" is ready", func() bool { return p.call("GET", "/health/ready") == nil })
	}
}

func (f *fleet) counts() (confirmed, missing int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for n := range f.confirmed {
		if !f.done[n] {
			missing++
		}
	}
	return len(f.confirmed), missing
}

// awaitJobs waits until n more jobs are confirmed.
func (f *fleet) awaitJobs(n int) {
	before, _ := f.counts()
	testkit.Until(f.t, "jobs are confirmed", func() bool {
		confirmed, _ := f.counts()
		return confirmed >= before+n
	})
}

// checkJobs ends the load, and waits until all confirmed jobs are done.
func (f *fleet) checkJobs() {
	f.stopLoad()
	testkit.Until(f.t, "all confirmed jobs are done", func() bool {
		_, missing := f.counts()
		return missing == 0
	})
	f.mu.Lock()
	defer f.mu.Unlock()
	f.t.Logf("%d jobs are confirmed and done; the slowest request took %v", len(f.confirmed), f.slowest.Round(time.Millisecond))
}

// stop sends SIGTERM to some processes at once. They must exit with status 0.
func (f *fleet) stop(all ...*realProcess) {
	all = slices.Clone(all)
	began := time.Now()
	f.end(syscall.SIGTERM, all...)
	f.t.Logf("%d processes have stopped in %v", len(all), time.Since(began).Round(time.Millisecond))
	for _, p := range all {
		require.True(f.t, p.cmd.ProcessState.Success(), "%s: %v", p.name, p.cmd.ProcessState)
	}
}

func (f *fleet) kill(p *realProcess) { f.end(os.Kill, p) }

func (f *fleet) end(signal os.Signal, all ...*realProcess) {
	for _, p := range all {
		p.signal()
		require.NoError(f.t, p.cmd.Process.Signal(signal))
	}
	for _, p := range all {
		select {
		case <-p.exited:
		case <-time.After(testkit.Timeout):
			f.t.Fatalf("%s does not exit", p.name)
		}
	}
	f.running = slices.DeleteFunc(f.running, func(p *realProcess) bool { return slices.Contains(all, p) })
}
