// Package process starts and stops the servers of a benchmark, and measures their CPU time and memory. It needs Linux.
package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// startLimit ends the wait for a server that never becomes ready.
const startLimit = 2 * time.Minute

// Group owns the servers of one system, and the directory with their data and logs. It is not safe for concurrent use.
type Group struct {
	Dir       string
	processes []*Process
}

// Process is a running server, with all its descendants.
type Process struct {
	name   string
	cmd    *exec.Cmd
	log    string
	quit   syscall.Signal
	exited chan struct{}
	killed atomic.Bool
}

// Start starts cmd in the group's directory. Output that cmd does not redirect goes to a log file. The signal quit must end the server
// at once. The server also gets that signal if this process dies.
func (g *Group) Start(name string, cmd *exec.Cmd, quit syscall.Signal) (*Process, error) {
	p := &Process{name: name, cmd: cmd, log: filepath.Join(g.Dir, name+".log"), quit: quit, exited: make(chan struct{})}
	log, err := os.Create(p.log)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	cmd.Dir = g.Dir
	cmd.Stderr = log
	if cmd.Stdout == nil {
		cmd.Stdout = log
	}
	// In a process group of its own, the server does not get the terminal's Ctrl-C. So it is still there when its clients close.
	cmd.SysProcAttr = cmp.Or(cmd.SysProcAttr, &syscall.SysProcAttr{})
	cmd.SysProcAttr.Setpgid = true
	cmd.SysProcAttr.Pdeathsig = quit
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	go func() { // ends with the process; Kill waits for it
		_ = cmd.Wait() // Failure reports how it ended
		close(p.exited)
	}()
	g.processes = append(g.processes, p)
	return p, nil
}

// Kill ends the process and its descendants without a clean shutdown, and waits for the process.
func (p *Process) Kill() {
	if !p.running() {
		return
	}
	p.killed.Store(true)
	var descendants []*os.Process // handles, since a process ID may be reused as soon as its process has ended
	for _, s := range descendantsOf(p.cmd.Process.Pid) {
		if d, err := os.FindProcess(s.pid); err == nil {
			descendants = append(descendants, d)
		}
	}
	_ = p.cmd.Process.Signal(p.quit) // the only error is that it has ended, as below
	select {
	case <-p.exited:
	case <-time.After(10 * time.Second):
		_ = p.cmd.Process.Kill()
		<-p.exited
	}
	for _, d := range descendants {
		_ = d.Kill()
		_ = d.Release()
	}
}

// Crash sends SIGKILL to the process alone and returns at once, so that the caller can time what follows.
func (p *Process) Crash() error {
	p.killed.Store(true)
	return p.cmd.Process.Kill()
}

// Freeze sends SIGSTOP, so the process stops responding while its connections stay open.
func (p *Process) Freeze() error { return p.cmd.Process.Signal(syscall.SIGSTOP) }

func (p *Process) running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// Close kills all servers, the last one first, and removes the directory.
func (g *Group) Close() error {
	for _, p := range slices.Backward(g.processes) {
		p.Kill()
	}
	return os.RemoveAll(g.Dir)
}

// Failure returns an error with the end of the log of each server that has exited by itself, or nil.
func (g *Group) Failure() (err error) {
	for _, p := range g.processes {
		if !p.running() && !p.killed.Load() {
			log, _ := os.ReadFile(p.log) // without the log, the exit status still tells something
			err = errors.Join(err, fmt.Errorf("%s ended with %v: %s", p.name, p.cmd.ProcessState, tail(log)))
		}
	}
	return err
}

// Watch returns a context that also ends when a server exits by itself. Many clients would go on trying to reconnect.
func (g *Group) Watch(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	for _, p := range g.processes {
		go func() { // ends with the process or with ctx
			select {
			case <-p.exited:
				if !p.killed.Load() {
					cancel()
				}
			case <-ctx.Done():
			}
		}()
	}
	return ctx, cancel
}

func tail(output []byte) string { return strings.TrimSpace(string(output[max(0, len(output)-1500):])) }

// Await calls ready until it succeeds. It gives up if a server exits, if ctx ends, or after two minutes.
func (g *Group) Await(ctx context.Context, what string, ready func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	for {
		err := ready(ctx)
		if err == nil {
			return nil
		}
		if failure := g.Failure(); failure != nil {
			return failure
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for %s: %w", what, errors.Join(ctx.Err(), err))
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// Output runs cmd and returns what it has printed. An error includes the end of that.
func Output(cmd *exec.Cmd) (string, error) {
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", filepath.Base(cmd.Path), err, tail(out))
	}
	return string(out), nil
}

// Ports returns n different TCP ports that are free on the loopback interface.
func Ports(n int) ([]int, error) {
	var ports []int
	for range n {
		l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
		if err != nil {
			return nil, err
		}
		defer l.Close() // only at the end, or the next port could be the same
		address, _ := l.Addr().(*net.TCPAddr)
		ports = append(ports, address.Port)
	}
	return ports, nil
}

// Address returns the loopback address with a port.
func Address(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }
