package world

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// A real process is the test binary itself. It reads its arguments and then its orders from its standard input, and writes lines to its
// standard output, all as JSON. That is a pipe, so SIGKILL loses nothing that was written.

const processEnv = "BOURSE_FAULT_PROCESS"

// line is what a process writes.
type line struct {
	app.Output
	Exit *app.Exit `json:",omitzero"`
}

// BecomeProcess does not return if this program was started by Namespaces.Start. Call it first in TestMain.
func BecomeProcess() {
	if os.Getenv(processEnv) == "" {
		return
	}
	in := json.NewDecoder(os.Stdin)
	var args app.Args
	must(in.Decode(&args), syscall.Sethostname([]byte(args.HostName)))
	orders := make(chan app.Order)
	go func() { // ends with the process
		for {
			var order app.Order
			if in.Decode(&order) != nil {
				os.Exit(1) // the run is over
			}
			orders <- order
		}
	}()
	var writing sync.Mutex
	write := func(l line) {
		writing.Lock()
		defer writing.Unlock()
		must(json.NewEncoder(os.Stdout).Encode(l))
		if l.Exit != nil {
			os.Exit(0)
		}
	}
	env := app.Env{
		Emit: func(out app.Output) { write(line{Output: out}) },
		Exit: func(exit app.Exit) { write(line{Exit: &exit}) },
	}
	go reportStalls(args, env.Emit) // ends with the process
	env.Exit(app.Run(context.Background(), args, env, orders))
}

// reportStalls reports when this process has got no CPU for so long that it may have lost its lease.
func reportStalls(args app.Args, emit func(app.Output)) {
	for !args.Plan.Measures {
		e := history.Event{At: time.Now(), Process: args.Process, Member: args.Member, Kind: history.Stalls}
		<-time.After(history.Lease / 40)
		if took := time.Since(e.At); took > history.Lease/4 {
			e.Count = int(took.Milliseconds())
			emit(app.Output{Event: &e})
		}
	}
}

// RealProcess is a process of Namespaces.
type RealProcess struct {
	cmd    *exec.Cmd
	dir    string // of its data
	orders chan app.Order
	exit   app.Exit // set before ended is closed
	ended  chan struct{}

	exiting atomic.Bool // it has reported its exit, or was sent a fatal signal
}

// Start implements World.
func (w *Namespaces) Start(args app.Args, v Volume, emit func(app.Output)) Process {
	if v != nil {
		args.Dir = v.Dir()
	}
	program, err := os.Executable()
	must(err)
	cmd := exec.Command("nsenter", "--net=/run/netns/"+w.machines[args.IP], cmp.Or(w.Program, program))
	cmd.Env = append(os.Environ(), processEnv+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUTS, Pdeathsig: syscall.SIGKILL}
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdin, err := cmd.StdinPipe()
	must(err)
	stdout, err := cmd.StdoutPipe()
	must(err, cmd.Start())
	p := &RealProcess{cmd: cmd, dir: args.Dir, orders: make(chan app.Order, orderBacklog), ended: make(chan struct{})}
	go p.write(stdin, args) // ends with the process
	go func() {             // likewise
		defer close(p.ended)
		p.read(stdout, emit)
		_ = cmd.Wait() // its status is judged below
		if stderr.Len() > 0 {
			e := history.Event{At: time.Now(), Process: args.Process, Member: args.Member, Kind: history.Log, Text: stderr.String()}
			emit(app.Output{Event: &e})
		}
		status, _ := cmd.ProcessState.Sys().(syscall.WaitStatus)
		switch {
		case bytes.Contains(stderr.Bytes(), []byte("DATA RACE")), p.exit.Reason == "" && status.Signal() != syscall.SIGKILL:
			p.exit = app.Exit{Reason: app.Crashed, Text: fmt.Sprintf("%v: %.2000s", cmd.ProcessState, stderr.String())}
		case p.exit.Reason == "":
			p.exit.Reason = app.Killed
		}
	}()
	return p
}

// write ignores errors, which mean that the process has ended.
func (p *RealProcess) write(stdin io.Writer, args app.Args) {
	out := json.NewEncoder(stdin)
	_ = out.Encode(args)
	for {
		select {
		case order := <-p.orders:
			_ = out.Encode(order)
		case <-p.ended:
			return
		}
	}
}

func (p *RealProcess) read(stdout io.Reader, emit func(app.Output)) {
	lines := bufio.NewReader(stdout)
	for {
		text, err := lines.ReadBytes('\n')
		if err != nil {
			return // a kill may have cut the last line short
		}
		var l line
		must(json.Unmarshal(text, &l))
		if l.Exit != nil {
			p.exit = *l.Exit
			p.exiting.Store(true)
		} else {
			emit(l.Output)
		}
	}
}

// Send implements Process.
func (p *RealProcess) Send(order app.Order) {
	select {
	case p.orders <- order:
	default:
	}
}

// Ended implements Process.
func (p *RealProcess) Ended() <-chan struct{} { return p.ended }

// Exit implements Process.
func (p *RealProcess) Exit() app.Exit { return p.exit }

// PID returns the id of the process.
func (p *RealProcess) PID() int { return p.cmd.Process.Pid }

// Kill implements Process.
func (p *RealProcess) Kill() { p.end(syscall.SIGKILL) }

// Quit ends the process with the stacks of its goroutines as its last log record.
func (p *RealProcess) Quit() { p.end(syscall.SIGQUIT) }

func (p *RealProcess) end(signal syscall.Signal) {
	p.signal(signal)
	p.exiting.Store(true)
	p.Resume()
	<-p.ended
}

func (p *RealProcess) signal(signal syscall.Signal) {
	_ = p.cmd.Process.Signal(signal) // an error means that it has ended
}

// Pause is SIGSTOP. It returns when none of the threads is in a system call any more.
func (p *RealProcess) Pause() {
	p.signal(syscall.SIGSTOP)
	running := func(file string) bool {
		stat, err := os.ReadFile(file)
		return err == nil && !bytes.Contains(stat, []byte(") T ")) && !bytes.Contains(stat, []byte(") Z "))
	}
	for tick := time.Tick(time.Millisecond); ; <-tick {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", p.PID())) // the pattern is valid
		if !slices.ContainsFunc(threads, running) {
			return
		}
	}
}

// Resume is SIGCONT.
func (p *RealProcess) Resume() { p.signal(syscall.SIGCONT) }
