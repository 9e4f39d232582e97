package databases

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// killTree sends SIGKILL to a process and its children, and waits until they have ended. A process group would not do, since each of
// PostgreSQL's children has its own.
func killTree(parent *os.Process) error {
	// While the parent is stopped it starts no child, and reaps none, so no process ID is reused.
	if err := parent.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	if err := awaitState(parent.Pid, "TZ"); err != nil {
		return err
	}
	children, err := childrenOf(parent.Pid)
	if err != nil {
		return err
	}
	for _, pid := range children {
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
			return err
		}
	}
	// PostgreSQL refuses to start while an earlier process still has its shared memory.
	for _, pid := range children {
		if err := awaitState(pid, "Z"); err != nil {
			return err
		}
	}
	return parent.Kill()
}

func childrenOf(parent int) ([]int, error) {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil, err
	}
	var children []int
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		if _, itsParent := status(pid); itsParent == parent {
			children = append(children, pid)
		}
	}
	return children, nil
}

// status returns the letter for the state of a process, and its parent. A process that is gone counts as a zombie, Z.
func status(pid int) (state string, parent int) {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid)) // without it there are no fields
	// The name of the program comes first, in parentheses, and can contain anything.
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	if len(fields) < 2 {
		return "Z", 0
	}
	parent, _ = strconv.Atoi(fields[1]) // the kernel writes a number
	return fields[0], parent
}

// awaitState waits until a process is in one of the states.
func awaitState(pid int, states string) error {
	for end := time.Now().Add(testenv.Limit); time.Now().Before(end); time.Sleep(time.Millisecond) {
		if state, _ := status(pid); strings.Contains(states, state) {
			return nil
		}
	}
	return fmt.Errorf("process %d does not reach a state of %q", pid, states)
}
