// Package results holds what a run has measured, in the form that is saved as JSON, and derives figures and ratios from it.
package results

import (
	"slices"
	"time"
)

// The names of the workloads.
const (
	W1         = "W1"
	W2         = "W2"
	W3         = "W3"
	W4         = "W4"
	W4Leader   = "W4-leader"
	W4Paced    = "W4-paced"
	W5         = "W5"
	Handlers1  = "handlers1"
	Handlers8  = "handlers8"
	Handlers64 = "handlers64"
	Callers8   = "callers8"
	Callers64  = "callers64"
	Queues1    = "queues1"
	Queues30   = "queues30"
	Queues300  = "queues300"
	Declare    = "declare"
	Backlog    = "backlog"
	Dead       = "dead"
	Failover   = "failover"
	Idle       = "idle"
)

// Run holds the measurements with one set of delays.
type Run struct {
	Origin
	Delays  Delays   `json:"delays,omitzero"`
	Targets bool     `json:"targets,omitempty"` // it has only what the table of Waits needs
	Rounds  int      `json:"rounds"`            // the most that were planned; System.Samples has the actual numbers
	Seconds float64  `json:"seconds"`           // of a round
	Backlog int      `json:"backlog"`           // messages that the workload backlog aims at
	Limit   float64  `json:"limit"`             // seconds for filling it
	Systems []System `json:"systems"`

	Interrupted bool `json:"interrupted,omitempty"` // some systems have fewer rounds than planned
}

// Origin says which command has measured something.
type Origin struct {
	Date    string `json:"date"`
	Command string `json:"command"`
	Machine string `json:"machine"` // hardware, Go version and commit
}

// Delays makes the machine slower than it is.
type Delays struct {
	Fsync time.Duration `json:"fsyncNanoseconds,omitempty"` // added to each fsync of every system
	Disk  DiskModel     `json:"disk,omitempty"`             // "" without Fsync
	Hop   time.Duration `json:"hopNanoseconds,omitempty"`   // added to each network hop of bourse, but not of its peers
}

// DiskModel says what a slow disk does with concurrent fsyncs.
type DiskModel string

// The models. Each node has a disk of its own, even if it shares its process with other nodes.
const (
	Queue   DiskModel = "queue"   // the delays on one disk follow each other
	Overlap DiskModel = "overlap" // they run at the same time
)

// Role says whether a system is the floor, bourse or a peer.
type Role string

// The roles.
const (
	Floor  Role = "floor"
	Bourse Role = "bourse"
	Peer   Role = "peer"
)

// About describes a system in one style of use.
type About struct {
	Name     string `json:"name"`
	Title    string `json:"title"`
	Role     Role   `json:"role"`
	Nodes    int    `json:"nodes"`
	Embedded bool   `json:"embedded,omitempty"` // it runs in the process of its clients
	Confirm  string `json:"confirm"`            // what a confirm means
	Settings string `json:"settings"`
	// Beside names the set-ups of bourse that are most like a peer. The first that has a figure is compared with it.
	Beside []string `json:"beside,omitempty"`
}

// System is a row of the tables.
type System struct {
	About
	Version string              `json:"version,omitempty"`
	Skipped string              `json:"skipped,omitempty"` // why it did not run
	Failed  string              `json:"failed,omitempty"`  // the error that ended its rounds
	Rerun   *Origin             `json:"rerun,omitempty"`   // it was measured by another command than the rest of its run; see Merge
	Samples map[string][]Sample `json:"samples,omitempty"` // by workload, one for each round
}

// Sample is one round of one workload. All times are in seconds.
type Sample struct {
	Messages  int      `json:"messages"`
	Seconds   float64  `json:"seconds"`             // in the workload failover: from the kill to the next confirm
	ClientCPU float64  `json:"clientCPU,omitempty"` // of the benchmark's process, which includes an embedded system
	ServerCPU float64  `json:"serverCPU,omitempty"` // of all other processes
	Published int      `json:"published,omitempty"` // in the workloads handlersN and callersN, where Messages counts the handled ones
	Fsyncs    int64    `json:"fsyncs,omitempty"`    // that were delayed, including those of the clean-up
	Latency   *Latency `json:"latency,omitempty"`
	Memory    []Point  `json:"memory,omitempty"`
	Drain     *Sample  `json:"drain,omitempty"` // the second phase of the workload backlog
}

// Latency holds percentiles and the mean, in seconds.
type Latency struct {
	P50  float64 `json:"p50"`
	P99  float64 `json:"p99"`
	P999 float64 `json:"p999"`
	Mean float64 `json:"mean,omitempty"`
}

// Point is the memory of a server that holds Count messages or connections.
type Point struct {
	Count int   `json:"count"`
	Bytes int64 `json:"bytes"`
}

// Measured reports whether the run has any sample.
func (r *Run) Measured() bool {
	return slices.ContainsFunc(r.Systems, func(s System) bool { return len(s.Samples) > 0 })
}

// System returns the system of that name, or nil.
func (r *Run) System(name string) *System {
	if i := slices.IndexFunc(r.Systems, func(s System) bool { return s.Name == name }); i >= 0 {
		return &r.Systems[i]
	}
	return nil
}

// RerunMark follows the title of a system that has a Rerun, and of a figure that is derived from one.
const RerunMark = " †"

// Label returns the title for tables and charts.
func (s *System) Label() string {
	if s.Rerun != nil {
		return s.Title + RerunMark
	}
	return s.Title
}
