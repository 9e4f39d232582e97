package replicate

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/flowtest"
)

// Goal: under kill -9 and failovers no step of a flow starts before its dependencies have ended, none is released twice, and none is left
// waiting. Method: the three processes of the fault loop run the random graphs of package flowtest. After a drawn number of steps one of
// flowFaults follows, until all flows have ended.

var flowGraphs = flag.Int("flows", 0, "graphs of TestClusterFlows; 0: skip it")

const (
	flowEnv        = "BOURSE_FLOW_CHILD" // a flowtest.Run as JSON
	flowReportFile = "report"

	stepsPerFault = 300 // at most
)

// The files of a package are initialised in the order of their names, so childMain is set by now.
func init() {
	if os.Getenv(flowEnv) != "" {
		childMain = flowChild
	}
}

// flowChild obeys "leader QUEUE", and "check", which it answers by a flowtest.Report in flowReportFile.
func flowChild(text string) (code int) {
	a, run, ctx := &faultApp{out: bufio.NewWriter(os.Stdout)}, new(flowtest.Run), context.Background()
	benchMust(json.Unmarshal([]byte(text), &a.args))
	benchMust(json.Unmarshal([]byte(os.Getenv(flowEnv)), run))
	cfg := a.args.Config
	cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	node, err := Start(cfg)
	benchMust(err)
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: node, Logger: cfg.Logger})
	benchMust(err)
	stop := run.Serve(ctx, b, int(cfg.NodeID)-1, len(cfg.Members))
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		switch order, queue, _ := strings.Cut(in.Text(), " "); order {
		case "state":
			node.describe()
		case "leader":
			stats, _ := b.QueueStats(queue)
			if len(stats.Shards) > 0 {
				stats = stats.Shards[a.args.Run%len(stats.Shards)]
			}
			a.tell(order, "is", int(stats.Leader))
		case "check":
			limited, cancel := context.WithTimeout(ctx, patience/2)
			report, err := json.Marshal(run.Check(limited, b))
			cancel()
			benchMust(err)
			benchMust(os.WriteFile(filepath.Join(run.Dir, flowReportFile), report, 0o600))
			a.tell(order, "done", 0)
		}
	}
	stop()
	benchMust(b.Shutdown(ctx))
	return 0
}

// flowLoop is a faultLoop whose processes run flows.
type flowLoop struct {
	*faultLoop
	run   *flowtest.Run
	kills int
	hangs bool
}

// ask gives a node an order, and returns the number in its answer.
func (l *flowLoop) ask(n *faultNode, order, argument string) int {
	before := l.count(order)
	l.tell(order+" "+argument, n)
	l.until("a node answers to "+order, func() bool { return l.count(order) > before })
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.left[int(n.args.Config.NodeID)]
}

func (l *flowLoop) leaderOf(queue string) *faultNode {
	asked, leader := l.nodes[l.rnd.IntN(len(l.nodes))], 0
	l.until(queue+" has a leader", func() bool { leader = l.ask(asked, "leader", queue); return leader != 0 })
	return l.nodes[leader-1]
}

// advance waits for a drawn number of steps, or for the end of the run.
func (l *flowLoop) advance(most int) {
	goal := l.run.Progress() + int64(1+l.rnd.IntN(most*flowtest.StepBytes))
	for tick, since := time.Tick(2*time.Millisecond), time.Now(); l.goesOn() && l.run.Progress() < goal; <-tick {
		l.supervise()
		l.hangs = time.Since(since) > *clusterPatience
	}
}

func (l *flowLoop) goesOn() bool { return !l.hangs && !l.run.Finished(len(l.nodes)) }

func (l *flowLoop) crash(nodes ...*faultNode) {
	aims, since := l.rnd.IntN(2) == 0, time.Now() // at a call of Start, if one comes soon
	for tick := time.Tick(time.Millisecond); aims && !l.run.Submitting() && time.Since(since) < 300*time.Millisecond; {
		<-tick
	}
	l.kill(nodes...)
	l.kills += len(nodes)
	if len(nodes) == 1 && l.rnd.IntN(2) == 0 {
		l.awaitFailover(nodes[0])
	}
	for _, n := range nodes {
		l.start(n)
	}
}

// awaitFailover keeps a node down until another leads the flows. It cannot wait for steps, since all may wait for that node's submitters.
func (l *flowLoop) awaitFailover(down *faultNode) {
	l.until("another node leads the flows", func() bool {
		leader := l.ask(l.others(down)[0], "leader", bourse.ParkingQueue)
		return leader != 0 && leader != int(down.args.Config.NodeID)
	})
	l.wait(time.Duration(l.rnd.IntN(200)) * time.Millisecond)
}

// flowFaults take turns. The Raft group of the parking queue holds the flows.
var flowFaults = []func(l *flowLoop){
	func(l *flowLoop) { l.crash(l.leaderOf(bourse.ParkingQueue)) },
	func(l *flowLoop) { l.crash(l.leaderOf(flowtest.Queues[l.rnd.IntN(len(flowtest.Queues))].Name)) },
	func(l *flowLoop) { l.crash(l.leaderOf(bourse.ParkingQueue)) },
	func(l *flowLoop) { l.crash(l.nodes...) },
	func(l *flowLoop) { // a deposed leader wakes up, and goes on with the parcels that it was sending
		n := l.leaderOf(bourse.ParkingQueue)
		l.freeze(n)
		l.awaitFailover(n)
		l.must(n.signal(syscall.SIGCONT))
	},
	func(l *flowLoop) { l.crash(l.others(l.nodes[l.rnd.IntN(len(l.nodes))])...) },
	func(l *flowLoop) { l.crash(l.leaderOf(flowtest.Queues[l.rnd.IntN(len(flowtest.Queues))].Name)) },
}

func TestClusterFlows(t *testing.T) {
	if *flowGraphs == 0 {
		t.Skip("needs -flows, and root")
	}
	seed, began := faultSeed(), time.Now()
	run := &flowtest.Run{Dir: t.TempDir(), Seed: seed, Graphs: *flowGraphs}
	text, err := json.Marshal(run)
	benchMust(err)
	t.Setenv(flowEnv, string(text))
	// Queues share groups, and nodes that were down catch up from snapshots.
	l := &flowLoop{faultLoop: startSeeded(t, faultArgs{Config: Config{Groups: 4, SnapshotBytes: 1 << 20}}, seed), run: run}
	l.supervised = true
	faults := 0
	for l.advance(stepsPerFault); l.goesOn(); l.advance(stepsPerFault) {
		flowFaults[faults%len(flowFaults)](l)
		faults++
	}
	l.ask(l.nodes[0], "check", "")
	var report flowtest.Report
	text, err = os.ReadFile(filepath.Join(run.Dir, flowReportFile))
	l.must(err, json.Unmarshal(text, &report))
	if l.wrong = append(l.wrong, report.Wrong...); l.hangs {
		l.fail("no step has run for %v", *clusterPatience)
	}
	fmt.Printf("flows: %d faults with %d kills; %v; %v; seed %d\n", faults, l.kills, report, time.Since(began).Round(time.Second), seed)
	if faults < *flowGraphs/30 {
		l.fail("%d faults are too few to mean anything", faults)
	}
}
