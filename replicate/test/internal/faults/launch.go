//go:build linux

package faults

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/boursemq/bourse/replicate/internal/test/bubble"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
	"github.com/boursemq/bourse/replicate/test/internal/faults/world"
)

// spec describes a run. The same spec draws the same plan and the same faults, but the goroutines may interleave differently.
type spec struct {
	Seed  uint64
	SetUp string
	Real  bool // processes in namespaces, and otherwise a bubble

	Faults  int      // how many are drawn
	Kinds   []string // the faults to draw from, in shuffled rounds; default: all that the set-up allows
	Full    bool     // all workloads run, and otherwise they are drawn
	NoFlows bool     // flows are never drawn
	Tenants bool     // message groups are paused and get limits
	Users   bool     // the faults of users' own code may be drawn
	Loops   bool     // brokers and clients run plain Subscribe loops, and orderly outages and shortages may be drawn

	Transient bool  // a cluster has broadcasts, replies and transient messages
	Fast      share // of its nodes has Config.FastTransient then; default: that is drawn

	OnlyCopy     bool          // a queue has one replica, and its node is the one that falls sick
	ReplaceAfter time.Duration // default: the shipped one

	Shape  shape          // of the faults of links.go; default: it is drawn
	Defect history.Defect // likewise

	Submitters int // of durable jobs, in each slot; default: one or none is drawn

	Scenario string        // a key of scenarios, in place of the faults
	Size     int           // of the scenario
	Duration time.Duration // likewise

	BodyBytes  int        // of the messages of a measurement; default: 1 KiB
	Deployment deployment // of the scenario "scheduler"
	Previous   string     // of the scenario "age a cluster": this test binary, as the previous release builds it

	IgnoreSync, EarlySync bool // each plants a bug; see world.Bubble

	Dir  string // for the transcript and the outcome
	Data string // for the volumes
}

// scenarios are scripted runs.
var scenarios = map[string]func(*run){
	"failovers": (*run).failovers, "replace all": (*run).replaceAll, "rollback": (*run).rollBackAll,
	"other broker": (*run).replaceBroker,
	"scheduler":    (*run).schedule, "broken links": (*run).breakLinksUnderLoad,
	"age a service": (*run).ageService, "age a cluster": (*run).ageCluster,
	"idle": (*run).measureIdle, "scale": (*run).measureScale,
	"backlog": (*run).measureBacklog, "catch up": (*run).measureCatchUp, "join": (*run).measureJoin,
}

// outcome is what a run reports that has not failed.
type outcome struct {
	history.Result `json:"-"`
	Faults         map[string]int // by kind
	FlowSteps      int
	Took           time.Duration // in the time of its world
	SlowestHeal    time.Duration // until all processes served again
	Figures        map[string]float64
	Notes          []string

	CPU time.Duration `json:"-"` // of all its processes
}

func (o outcome) noteMost(figure string, value float64) {
	o.Figures[figure] = max(o.Figures[figure], value)
}

func (o outcome) faults() (total int) {
	for _, n := range o.Faults {
		total += n
	}
	return total
}

func (o outcome) String() string {
	return fmt.Sprintf("%d faults in %v (%.1f CPU s), slowest recovery %v; %d confirmed, %d redelivered, %d steps of flows, "+
		"%d durable jobs, %d runs of timed jobs, %d rounds, %d bursts of dead letters, %d states compared, %d replicas moved",
		o.faults(), o.Took.Round(time.Second), o.CPU.Seconds(), o.SlowestHeal.Round(100*time.Millisecond), o.Confirmed, o.Redelivered,
		o.FlowSteps, o.Durable.Jobs, o.TimedRuns, o.Rounds, o.LetterBursts, o.States, o.Moves)
}

const (
	specEnv        = "BOURSE_FAULT_RUN"
	transcriptFile = "transcript"
	outcomeFile    = "outcome"
	abortStatus    = 3 // the director has ended the run, and the history says why
)

// errInconclusive is the error of a run that has found no fault, on a starved machine or without its preconditions.
var errInconclusive = errors.New("the run is inconclusive")

// launch carries out a run in a new process of the given test binary, and judges its history however that process has ended. After an
// error it keeps the history and the transcript, and the error says where.
func launch(program string, s spec) (o outcome, err error) {
	s.Dir, err = os.MkdirTemp("", fmt.Sprintf("bourse-faults-%s-%d-", s.SetUp, s.Seed))
	if err != nil {
		return o, err
	}
	s.Data, err = os.MkdirTemp(dataRoot(s), "bourse-data-")
	if err != nil {
		return o, err
	}
	defer func() { _ = os.RemoveAll(s.Data) }() // nothing depends on it
	text, err := json.Marshal(s)
	if err != nil {
		return o, err
	}
	cmd := exec.Command(program)
	cmd.Env = append(os.Environ(), specEnv+"="+string(text))
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if s.Real {
		world.Isolate(cmd)
	} else {
		// A bubble mostly hands over from one goroutine to the next, so a second thread would only spin. With several threads the race
		// detector can also crash in a bubble.
		cmd.Env = append(cmd.Env, "GOMAXPROCS=1", "GOGC=400")
	}
	output, crash := cmd.CombinedOutput()
	o.Result, err = history.CheckSaved(os.DirFS(s.Dir))
	switch {
	case err != nil || crash != nil && cmd.ProcessState.ExitCode() != abortStatus:
		err = errors.Join(crash, err)
	case o.Has(history.Safety, history.Denied):
		err = errors.New("the run has failed")
	case o.Has(history.Harness):
		err = errInconclusive
	}
	if err != nil {
		_ = os.WriteFile(filepath.Join(s.Dir, "output"), output, 0o600) // the error has its beginning
		return o, fmt.Errorf("set-up %s, seed %d: %w\n%s%.3000s\n%s\nThe history and the logs are in %s",
			s.SetUp, s.Seed, err, o.Summary(), output, lastFaults(s.Dir), s.Dir)
	}
	o.CPU = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	text, err = os.ReadFile(filepath.Join(s.Dir, outcomeFile))
	must(err, json.Unmarshal(text, &o))
	return o, os.RemoveAll(s.Dir)
}

// dataRoot keeps the files of a bubble in memory if there is room. Its kills lose nothing either way, and an fsync would only cost time.
func dataRoot(s spec) string {
	const dir, needed, writable = "/dev/shm", 1 << 30, 2
	var fs syscall.Statfs_t
	if !s.Real && syscall.Statfs(dir, &fs) == nil && fs.Bavail*uint64(fs.Bsize) >= needed && syscall.Access(dir, writable) == nil {
		return dir
	}
	return ""
}

// lastFaults returns the last lines that the director has written to a transcript.
func lastFaults(dir string) string {
	text, _ := os.ReadFile(filepath.Join(dir, transcriptFile)) // the run may have failed before it had one
	var lines []string
	for line := range strings.Lines(string(text)) {
		if strings.Contains(line, directorMark) {
			lines = append(lines, fmt.Sprintf("%.200s", strings.TrimSpace(line)))
		}
	}
	return strings.Join(lines[max(0, len(lines)-12):], "\n")
}

// becomeRun does not return if this process was started by launch.
func becomeRun() {
	text := os.Getenv(specEnv)
	if text == "" {
		return
	}
	var s spec
	must(json.Unmarshal([]byte(text), &s))
	if s.Real {
		newRun(s, world.NewNamespaces(s.Data)).perform()
		os.Exit(0)
	}
	// A bubble needs a testing.T. It fails if a goroutine is left when the run has ended.
	test := testing.InternalTest{Name: "Run", F: func(t *testing.T) {
		bubble.Run(t, func(*testing.T) {
			w := world.NewBubble(s.Data, s.Seed)
			w.IgnoreSync = s.IgnoreSync
			w.EarlySync = s.EarlySync
			newRun(s, w).perform()
			w.Wait()
			<-time.After(time.Minute) // for the goroutines that wait for a last timeout
		})
	}}
	testing.Main(func(string, string) (bool, error) { return true, nil }, []testing.InternalTest{test}, nil, nil)
}

// must is for errors of the harness itself.
func must(errs ...error) {
	if err := cmp.Or(errs...); err != nil {
		panic(fmt.Errorf("faults: %w", err))
	}
}
