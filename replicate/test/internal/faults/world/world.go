// Package world provides the machines, the network and the disks of a fault run. A Bubble simulates them in virtual time. Namespaces has
// real processes, each in a network namespace of its own, on real file systems.
//
// A failure of the world itself, such as a file that cannot be copied, is a panic.
package world

import (
	"fmt"
	"net/netip"

	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
)

// World is what both worlds can do. One goroutine calls its methods, and those of its volumes and processes.
type World interface {
	// NewMachine returns the address of a machine that was not used before.
	NewMachine() netip.Addr
	// SetName makes a host name resolve to some machines.
	SetName(name string, machines ...netip.Addr)
	// Cut silently loses all that one machine sends to another.
	Cut(from, to netip.Addr)
	// Refuse makes a machine reset the connections from another.
	Refuse(from, to netip.Addr)
	// DropLarge loses the packets of more than about 1,400 bytes that one machine sends to another.
	DropLarge(from, to netip.Addr)
	// Restore undoes Cut, Refuse and DropLarge.
	Restore(from, to netip.Addr)
	// RaftConnections returns the open connections that one machine has dialed to the Raft port of another.
	RaftConnections(from, to netip.Addr) []Connection

	// Sicken gives the disk of a process a sickness, until cure is called or the process ends.
	Sicken(p Process, s Sickness) (cure func())
	// Deprive leaves a process none of a resource beyond what it holds, until giveBack is called.
	Deprive(p Process, of Resource) (giveBack func())

	NewVolume() Volume
	// SegmentBytes is the size of a file of the log. A volume has room for some dozens.
	SegmentBytes() int

	// Start starts a process on the machine args.IP, with its data on v, which is nil for a client. emit may be called concurrently.
	Start(args app.Args, v Volume, emit func(app.Output)) Process
}

// Connection is an open TCP connection. Two values are equal if they stand for the same one.
type Connection interface {
	// Lose silently drops everything on it, in both directions and for good.
	Lose()
}

// Resource is what a process can run out of.
type Resource string

// The resources.
const (
	Descriptors Resource = "file descriptors"
	Inodes      Resource = "inodes"
)

// Volume is the disk of a process.
type Volume interface {
	// Dir returns the data directory, which need not exist. It may change when a process starts or ends.
	Dir() string
	// CopyTo replaces the data on another volume, which no process uses. A real process on this one must be paused or have ended.
	CopyTo(Volume)
	// Fill takes all free space but so many bytes, as another program might. Release gives it back.
	Fill(leave int64)
	Release()
	// CutPower loses what the process, which has just been killed, had not fsynced.
	CutPower()
}

// Process is a running app.
type Process interface {
	// Send never blocks. It drops the order if the process has a long backlog of them.
	Send(app.Order)
	// Kill is kill -9. It returns when the process has ended.
	Kill()
	// Ended is closed when the process has ended, and all its output has been emitted.
	Ended() <-chan struct{}
	// Exit says why it has ended.
	Exit() app.Exit
}

// orderBacklog is how many orders a process may leave unread.
const orderBacklog = 4096

func must(errs ...error) {
	for _, err := range errs {
		if err != nil {
			panic(fmt.Errorf("world: %w", err))
		}
	}
}

// machineIP returns the address of the machine with a number from 1 on.
func machineIP(number int) netip.Addr {
	return netip.AddrFrom4([4]byte{10, 83, byte(number / 250), byte(number%250 + 1)})
}
