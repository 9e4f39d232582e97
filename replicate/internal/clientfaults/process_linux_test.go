package clientfaults

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// member is a client or a server of the set-up, which has one process after another.
type member struct {
	*process
	name    string
	args    childArgs
	network *network // nil for a process that shares a directory, and for a single server
}

type process struct {
	cmd    *exec.Cmd
	stdin  io.Writer
	exited chan struct{} // closed when its journal has been read

	// Guarded by loop.mu.
	doomed    bool // it is expected to exit
	owner     bool
	confirmed map[string]int // by stream
	asked     int            // commands
	answered  int
}

func (p *process) gone() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

// start starts the next process of m.
func (l *loop) start(m *member) {
	l.processes++
	m.args.Process = l.processes
	name := fmt.Sprintf("%s (process %d)", m.name, l.processes)
	args, err := json.Marshal(m.args)
	l.must(err)
	self, err := os.Executable()
	l.must(err)
	cmd := exec.Command(self)
	cmd.Env, cmd.Stderr = append(os.Environ(), childEnv+"="+string(args)), l.transcript
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	p := &process{cmd: cmd, exited: make(chan struct{}), confirmed: map[string]int{}}
	p.stdin, err = cmd.StdinPipe()
	l.must(err)
	journal, err := cmd.StdoutPipe()
	l.must(err)
	l.must(cmd.Start())
	m.process = p
	l.say("%s starts", name)
	go func() { // ends with the process, and loop.close waits for that
		defer close(p.exited)
		lines := bufio.NewScanner(journal)
		for lines.Buffer(nil, 1<<20); lines.Scan(); {
			var e event
			if json.Unmarshal(lines.Bytes(), &e) == nil { // SIGKILL can tear a long line
				l.record(p, name, e)
			}
		}
		err := cmd.Wait()
		l.mu.Lock()
		defer l.mu.Unlock()
		if killed := cmd.ProcessState.ExitCode() < 0; !p.doomed || err != nil && !killed {
			l.wrongf("%s has exited: %v", name, err)
		}
	}()
	l.tell(m, "release", l.released)
}

// tell sends a command without waiting for it.
func (l *loop) tell(m *member, command ...any) {
	l.mu.Lock()
	m.asked++
	l.mu.Unlock()
	_, _ = fmt.Fprintln(m.stdin, command...) // its exit is reported
}

// ask waits until m has carried out a command.
func (l *loop) ask(m *member, command ...any) {
	l.t.Helper()
	l.tell(m, command...)
	l.until(fmt.Sprint(m.name, " carries out ", command), func() bool { return m.answered == m.asked })
}

func (l *loop) signal(m *member, s syscall.Signal) {
	l.say("%s: %v", m.name, s)
	l.must(m.cmd.Process.Signal(s))
}

func (l *loop) doom(m *member) {
	l.mu.Lock()
	defer l.mu.Unlock()
	m.doomed = true
}

func (l *loop) kill(m *member) {
	l.t.Helper()
	l.doom(m)
	l.signal(m, syscall.SIGKILL)
	l.until(m.name+" dies", m.gone)
}

// stop ends m by one of the methods. The timeouts of a clean stop begin at a second, after which it may count failures like a crash.
func (l *loop) stop(m *member, methods ...string) {
	l.t.Helper()
	method, began := methods[l.rnd.IntN(len(methods))], time.Now()
	l.doom(m)
	l.say("%s: %s", m.name, method)
	l.tell(m, method)
	l.until(m.name+" stops", m.gone)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.overloaded = l.overloaded || time.Since(began) > time.Second
}
