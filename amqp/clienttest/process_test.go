//go:build linux

package clienttest

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// process is a program that ends with its test at the latest, together with its children.
type process struct {
	cmd     *exec.Cmd
	logFile string
	exited  chan struct{}
	err     error // of Wait, once exited is closed
}

// start starts cmd. Output that cmd does not redirect goes to a log, whose end is shown if the test fails.
func start(t *testing.T, name string, cmd *exec.Cmd) *process {
	t.Helper()
	p := &process{cmd: cmd, logFile: filepath.Join(t.TempDir(), "log"), exited: make(chan struct{})}
	log, err := os.Create(p.logFile)
	require.NoError(t, err)
	defer log.Close()
	cmd.Stderr = log
	if cmd.Stdout == nil {
		cmd.Stdout = log
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	require.NoError(t, cmd.Start(), name)
	go func() { // ends with the process; the cleanup waits
		p.err = cmd.Wait()
		syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // the children that it has left
		close(p.exited)
	}()
	t.Cleanup(func() {
		p.kill()
		if text := p.log(); t.Failed() && text != "" {
			t.Logf("%s has logged:\n%s", name, text[max(0, len(text)-4000):])
		}
	})
	return p
}

func (p *process) running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// kill sends SIGKILL to the process and its children, and waits for the process.
func (p *process) kill() {
	p.cmd.Process.Kill()
	<-p.exited
}

// wait returns the error of the exit status.
func (p *process) wait(t *testing.T) error {
	t.Helper()
	testenv.Until(t, func() bool { return !p.running() }, "the end of", p.cmd.String())
	return p.err
}

func (p *process) log() string {
	text, _ := os.ReadFile(p.logFile)
	return string(text)
}

var ports = struct {
	sync.Mutex
	next int
}{next: 20000 + os.Getpid()%100*60}

// freeAddress returns a loopback address. Its port is below those that connections get, so it stays free while its server is down.
func freeAddress(t *testing.T) string {
	ports.Lock()
	defer ports.Unlock()
	for ports.next < 32767 {
		ports.next++
		if l, err := net.Listen("tcp4", fmt.Sprint("127.0.0.1:", ports.next)); err == nil {
			l.Close()
			return l.Addr().String()
		}
	}
	t.Fatal("no port is free")
	return ""
}

// poll is like testenv.Until, for a condition that takes a request to check.
func poll(t *testing.T, what string, done func() bool) {
	t.Helper()
	pace := time.Tick(25 * time.Millisecond)
	testenv.Until(t, func() bool {
		if done() {
			return true
		}
		<-pace
		return false
	}, what)
}

// receive returns the next value of c, which must not be closed.
func receive[T any](t *testing.T, c <-chan T, what string) T {
	t.Helper()
	ctx, cancel := testenv.Context(t.Context())
	defer cancel()
	select {
	case v, ok := <-c:
		require.True(t, ok, "closed before %s", what)
		return v
	case <-ctx.Done():
		t.Fatalf("not within %v: %s", testenv.Limit, what)
		panic("unreachable")
	}
}
