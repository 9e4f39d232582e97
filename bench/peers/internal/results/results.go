// Package results holds what a run has measured, in the form that is saved as JSON, and derives figures and ratios from it.
package results

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
)

// The names of the workloads.
const (
	W1       = "W1"
	W2       = "W2"
	W3       = "W3"
	W4       = "W4"
	W5       = "W5"
	Backlog  = "backlog"
	Failover = "failover"
	Idle     = "idle"
)

// Run is the outcome of one command.
type Run struct {
	Date    string   `json:"date"`
	Command string   `json:"command"`
	Machine string   `json:"machine"` // hardware, Go version and commit
	Rounds  int      `json:"rounds"`
	Seconds float64  `json:"seconds"` // of a round
	Backlog int      `json:"backlog"` // messages that the workload backlog aims at
	Limit   float64  `json:"limit"`   // seconds for filling it
	Systems []System `json:"systems"`

	Interrupted bool `json:"interrupted,omitempty"` // some systems have fewer rounds than planned, or none
}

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
	Samples map[string][]Sample `json:"samples,omitempty"` // by workload, one for each round
}

// Sample is one round of one workload. All times are in seconds.
type Sample struct {
	Messages  int      `json:"messages"`
	Seconds   float64  `json:"seconds"`             // in the workload failover: from the kill to the next confirm
	ClientCPU float64  `json:"clientCPU,omitempty"` // of the benchmark's process, which includes an embedded system
	ServerCPU float64  `json:"serverCPU,omitempty"` // of all other processes
	Latency   *Latency `json:"latency,omitempty"`
	Memory    []Point  `json:"memory,omitempty"`
	Drain     *Sample  `json:"drain,omitempty"` // the second phase of the workload backlog
}

// Latency holds percentiles, in seconds.
type Latency struct {
	P50  float64 `json:"p50"`
	P99  float64 `json:"p99"`
	P999 float64 `json:"p999"`
}

// Point is the memory of a server that holds Count messages or connections.
type Point struct {
	Count int   `json:"count"`
	Bytes int64 `json:"bytes"`
}

// Load reads a file that Save has written.
func Load(path string) (*Run, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var r Run
	if err := json.Unmarshal(text, &r); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if r.Rounds < 1 || !r.Measured() {
		return nil, fmt.Errorf("%s holds no results of a run", path)
	}
	return &r, nil
}

// Measured reports whether the run has any sample.
func (r *Run) Measured() bool {
	return slices.ContainsFunc(r.Systems, func(s System) bool { return len(s.Samples) > 0 })
}

// Save writes the run as JSON.
func (r *Run) Save(path string) error {
	text, err := json.MarshalIndent(r, "", "\t")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o644)
}

// System returns the system of that name, or nil.
func (r *Run) System(name string) *System {
	if i := slices.IndexFunc(r.Systems, func(s System) bool { return s.Name == name }); i >= 0 {
		return &r.Systems[i]
	}
	return nil
}
