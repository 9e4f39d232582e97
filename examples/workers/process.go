package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
)

// process is a child process, which runs this program in another role.
type process struct {
	cmd    *exec.Cmd
	input  io.Closer     // its standard input; see whileSupervised
	ending atomic.Bool   // it was told to end
	ended  chan struct{} // closed when it has exited and all its output is read
}

// start runs a process, and calls onLine with the words of each line that it prints. If it exits without being told to, start calls fail.
func start(fail context.CancelCauseFunc, env string, onLine func(words []string), args ...string) (*process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	p := &process{cmd: exec.Command(self, args...), ended: make(chan struct{})} //nolint:gosec // this program itself
	p.cmd.Env = append(os.Environ(), env)
	p.cmd.Stderr = os.Stderr
	p.input, err = p.cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	go func() { // ends with the process; kill waits for it
		defer close(p.ended)
		for lines := bufio.NewScanner(out); lines.Scan(); {
			onLine(strings.Fields(lines.Text()))
		}
		_ = p.cmd.Wait()
		if !p.ending.Load() {
			fail(fmt.Errorf("the process %q has ended: %s", args, p.cmd.ProcessState))
		}
	}()
	return p, nil
}

// kill sends SIGKILL, and waits until the process is gone.
func (p *process) kill() {
	p.ending.Store(true)
	_ = p.cmd.Process.Kill() // fails if it has already exited
	<-p.ended
}

// stop makes the process shut down as after SIGTERM, which Windows lacks, and waits for that.
func (p *process) stop() error {
	p.ending.Store(true)
	_ = p.input.Close() // fails if it has already exited
	<-p.ended
	if !p.cmd.ProcessState.Success() {
		return fmt.Errorf("a shutdown has failed: %s", p.cmd.ProcessState)
	}
	return nil
}
