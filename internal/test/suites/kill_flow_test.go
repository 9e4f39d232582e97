package suites_test

// Goal: under kill -9 at any moment no step of a flow starts before its dependencies have ended, none is released twice, and none is left
// waiting. Method: a process runs the random graphs of package flowtest on a disk with small segments. It is killed after a random number
// of steps, while it opens, or at a random call of the file system (kill_point_test.go). The next process continues, until all flows have
// ended.

import (
	"bytes"
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/flowtest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

var (
	flowGraphs = flag.Int("flows", testenv.Size(15, 120), "graphs of TestKillFlows")
	flowSeed   = flag.Int64("flows.seed", 0, "seed of TestKillFlows; 0: that of testenv.Seed")
)

const (
	flowEnv = "BOURSE_FLOW_CHILD" // a flowArgs as JSON

	stepsPerLife = 150 // the most steps that one process runs
)

type flowArgs struct {
	Run *flowtest.Run
	Dir string
	Gen int
}

// TestKillFlowsChild is not a test of its own.
func TestKillFlowsChild(t *testing.T) {
	text := os.Getenv(flowEnv)
	if text == "" {
		t.Skip("runs in a process of its own")
	}
	var args flowArgs
	require.NoError(t, json.Unmarshal([]byte(text), &args))
	b, err := killOpen("run", args.Dir, args.Gen)
	require.NoError(t, err)
	args.Run.Serve(t.Context(), b, 0, 1)
	<-t.Context().Done() // blocks until the kill
}

// runUntilKilled runs one process. It returns false if the flows hang.
func (args flowArgs) runUntilKilled(t *testing.T, rng *rand.Rand, replay string) (moves, atPoint bool) {
	text, err := json.Marshal(args)
	require.NoError(t, err)
	cmd := exec.Command(os.Args[0], "-test.run=^TestKillFlowsChild$", "-test.timeout="+(2*testenv.Limit).String())
	cmd.Env = append(os.Environ(), flowEnv+"="+string(text))
	if args.Gen%2 == 1 {
		cmd.Env = append(cmd.Env, killPointEnv+"="+drawKillPoint(rng, 40).String())
	}
	var out bytes.Buffer
	cmd.Stdout = &out
	cmd.Stderr = &out
	goal, limit := args.Run.Progress()+int64(1+rng.Intn(stepsPerLife*flowtest.StepBytes)), testenv.Limit
	if rng.Intn(10) == 0 { // at about the time when it opens
		limit = time.Duration(1+rng.Intn(30)) * time.Millisecond
	}
	aims := rng.Intn(4) == 0 // at a call of Start
	require.NoError(t, cmd.Start())
	ended := make(chan struct{})
	go func() { // ends with the process
		defer close(ended)
		_ = cmd.Wait() // it is killed
	}()
	tick, late := time.NewTicker(time.Millisecond), time.After(limit)
	defer tick.Stop()
	moves = true
	for waits := true; waits; {
		select {
		case <-tick.C:
			waits = (args.Run.Progress() < goal || aims && !args.Run.Submitting()) && !args.Run.Finished(1)
		case <-late:
			waits = false
			moves = limit < testenv.Limit
		case <-ended:
			waits = false
		}
	}
	_ = cmd.Process.Kill() // an error means that it has killed itself
	<-ended
	require.Equal(t, -1, cmd.ProcessState.ExitCode(), "the process ended by itself: %s; %s", &out, replay)
	require.NotContains(t, out.String(), "DATA RACE", replay)
	return moves, bytes.Contains(out.Bytes(), []byte("@ died"))
}

func TestKillFlows(t *testing.T) {
	testenv.NotQuick(t)
	seed, began := cmp.Or(*flowSeed, testenv.Seed()), time.Now()
	replay := fmt.Sprintf("the same graphs: go test -run '^TestKillFlows$' ./internal/test/suites -flows %d -flows.seed %d",
		*flowGraphs, seed)
	run := &flowtest.Run{Dir: t.TempDir(), Seed: uint64(seed), Graphs: *flowGraphs}
	args, rng, points := flowArgs{Run: run, Dir: filepath.Join(t.TempDir(), "data")}, rand.New(rand.NewSource(seed)), 0
	for moves := true; moves && !run.Finished(1); args.Gen++ {
		var atPoint bool
		moves, atPoint = args.runUntilKilled(t, rng, replay)
		if atPoint {
			points++
		}
	}
	finished := run.Finished(1)
	b, err := killOpen("run", args.Dir, args.Gen)
	require.NoError(t, err, replay)
	limited, cancel := testenv.Context(t.Context())
	defer cancel()
	stop := run.Serve(limited, b, 0, 1)
	report := run.Check(limited, b)
	stop()
	require.Empty(t, report.Wrong, replay)
	require.True(t, finished, "the flows hung until the process was restarted; %s", replay)
	require.NoError(t, b.Close())
	_, err = brokertest.Recover(args.Dir, bourse.LocalOptions{ReadOnly: true})
	require.NoError(t, err, replay)
	fmt.Printf("flows: %d kills, %d of them at a call of the file system; %v; %v; seed %d\n", args.Gen, points, report,
		time.Since(began).Round(time.Second), seed)
	if *flowGraphs >= 100 {
		require.Greater(t, args.Gen, *flowGraphs/10, "too few kills to mean anything")
	}
}
