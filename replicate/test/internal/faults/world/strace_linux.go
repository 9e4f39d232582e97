package world

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Sicken implements World. strace attaches to the process, and tampers with its system calls.
func (w *Namespaces) Sicken(process Process, s Sickness) (cure func()) {
	p, _ := process.(*RealProcess)
	calls, tampering := "pread64", "error=EIO"
	if !s.ReadErrors {
		calls = "fsync,fdatasync"
		tampering = fmt.Sprintf("delay_enter=%dms", min(s.Fsync, time.Hour).Milliseconds())
	}
	cmd := exec.Command("strace", "-f", "-o", "/dev/null", "-p", strconv.Itoa(p.cmd.Process.Pid),
		"-e", "trace="+calls, "-e", "inject="+calls+":"+tampering)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	stderr, err := cmd.StderrPipe()
	must(err, cmd.Start())
	first, _ := bufio.NewReader(stderr).ReadString('\n')
	if !strings.Contains(first, "attached") {
		must(fmt.Errorf("strace has not attached: %s", first))
	}
	go func() { _, _ = io.Copy(io.Discard, stderr) }() // ends with strace
	go func() {                                        // ends with the process
		awaitExit(p)
		_ = cmd.Process.Kill() // it may have been cured
	}()
	return func() {
		_ = cmd.Process.Kill() // it may have ended with the process
		_ = cmd.Wait()
	}
}

// awaitExit returns when a process has called exit. It cannot be reaped while strace holds one of its threads, so it may not have ended.
// If that is its main thread, it does not even look like a zombie.
func awaitExit(p *RealProcess) {
	for !p.exiting.Load() {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.cmd.Process.Pid))
		if err != nil || strings.Contains(string(stat), ") Z ") {
			return
		}
		select {
		case <-p.ended:
			return
		case <-time.After(100 * time.Millisecond):
		}
	}
}
