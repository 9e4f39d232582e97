package cluster

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/test/simnet"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/storage"
)

// This file has the fixture for slowdisk_test.go: a cluster with slow disks, its loads, and a trace of where each message waits.

// slowFsync is how long an fsync of a slowCluster takes. The fsyncs of one node queue.
const slowFsync = 2 * time.Millisecond

// slowCluster is three brokers with slow disks, in a bubble. It traces each message that it publishes.
type slowCluster struct {
	*brokers
	t      *testing.T
	hop    time.Duration
	slow   atomic.Bool
	extra  [3]atomic.Int64 // by node, a time.Duration that is added to each fsync
	queues []string

	mu     sync.Mutex
	traces []*messageTrace
}

// slowSetUp describes a slowCluster. Nodes are counted from 0.
type slowSetUp struct {
	hop     time.Duration
	leaders []int // of each queue
	unpaced []int // the nodes that do not pace
}

func startSlowCluster(t *testing.T, setUp slowSetUp) *slowCluster {
	c, s := newCluster(t), &slowCluster{t: t, hop: setUp.hop}
	c.log = func(node int, o *raftlog.Options) {
		o.Storage.SegmentBytes = 8 << 20
		o.CheckpointBytes = 0
		o.Storage.FS = &storage.FaultFS{FS: storage.OS, Rule: s.slowDisk(node)}
	}
	c.prepare = func(cfg *replicate.Config) {
		node := int(cfg.NodeID - 1)
		seamsIn(cfg).Steps = func(pacer raftlog.StepObserver) raftlog.StepObserver {
			if slices.Contains(setUp.unpaced, node) {
				pacer = nil
			}
			return &stepTracer{cluster: s, pacer: pacer}
		}
	}
	s.brokers = c.startBrokers(t, func(*replicate.Node) {})
	for i, leader := range setUp.leaders {
		s.addQueue(fmt.Sprint("queue", i), leader)
	}
	testkit.NetworkOf(t).Delay(testkit.Localhost, testkit.Localhost, setUp.hop-simnet.Latency)
	s.slow.Store(true) // only now, since Dragonboat holds a mutex while it stores a new group
	t.Cleanup(func() { s.slow.Store(false) })
	s.closedLoop(1, 20*slowFsync, 0) // the nodes learn that their disks are slow
	return s
}

func (s *slowCluster) slowDisk(node int) func(op, name string, n int) error {
	busy := make(chan struct{}, 1)
	return func(op, _ string, _ int) error {
		if op == "sync" && s.slow.Load() {
			busy <- struct{}{}
			<-time.After(slowFsync + time.Duration(s.extra[node].Load()))
			<-busy
		}
		return nil
	}
}

func (s *slowCluster) addQueue(name string, leader int) {
	for _, b := range s.all {
		require.NoError(s.t, b.Declare(s.t.Context(), bourse.Queue{Name: name}))
	}
	s.queues = append(s.queues, name)
	stats, _ := inspect.QueueStats(s.t, s.all[0], name)
	until(s.t, "the queue has its leader", func() bool {
		current := s.nodes[leader].Leader(stats.Shard)
		if current != 0 && current != uint64(leader+1) {
			_ = s.nodes[current-1].MoveLeader(stats.Shard, uint64(leader+1))
			<-time.After(2 * defaultRTT)
		}
		return current == uint64(leader+1)
	})
}

// The stages of a message. Each ends with the event of its name.
const (
	called    = iota // Enqueue was called
	forwarded        // the step with which a follower forwards it is over; skipped if it goes past the step worker
	appended         // the leader has begun to store it
	received         // the first follower has begun to store it
	stored           // the first follower has stored it
	committed        // the leader has committed it
	confirmed
	delivered
	stages
)

var stageNames = [stages]string{"", "forward", "append", "receive", "fsync", "commit", "confirm", "deliver"}

type messageTrace [stages]time.Time

// traceMark is in each body, and followed by the number of the message.
var traceMark = []byte("traced:")

// note records a stage of all messages in some bytes, unless they have reached it before.
func (s *slowCluster) note(stage int, data []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, rest := range bytes.Split(data, traceMark)[1:] {
		if trace := s.traces[binary.BigEndian.Uint32(rest)]; trace[stage].IsZero() {
			trace[stage] = time.Now()
		}
	}
}

// stepTracer notes the stages that the steps of one node reach.
type stepTracer struct {
	cluster *slowCluster
	pacer   raftlog.StepObserver // nil if the node does not pace
	updates []pb.Update
}

func (r *stepTracer) noteAll(stage int, entries []pb.Entry) {
	for i := range entries {
		r.cluster.note(stage, entries[i].Cmd)
	}
}

func (r *stepTracer) Saving(updates []pb.Update) {
	r.updates = updates
	for i := range updates {
		r.noteAll(committed, updates[i].CommittedEntries)
		if follows(&updates[i]) {
			r.noteAll(received, updates[i].EntriesToSave)
		} else {
			r.noteAll(appended, updates[i].EntriesToSave)
		}
	}
	if r.pacer != nil {
		r.pacer.Saving(updates)
	}
}

func (r *stepTracer) Saved() {
	if r.pacer != nil {
		r.pacer.Saved()
	}
	for i := range r.updates {
		u := &r.updates[i]
		if follows(u) {
			r.noteAll(stored, u.EntriesToSave)
		}
		for j := range u.Messages {
			if u.Messages[j].Type == pb.Propose {
				r.noteAll(forwarded, u.Messages[j].Entries)
			}
		}
	}
}

func follows(u *pb.Update) bool {
	for i := range u.Messages {
		if u.Messages[i].Type == pb.ReplicateResp {
			return true
		}
	}
	return false
}

func (s *slowCluster) enqueue(node, queue int) {
	s.mu.Lock()
	body := binary.BigEndian.AppendUint32(bytes.Clone(traceMark), uint32(len(s.traces)))
	s.traces = append(s.traces, &messageTrace{called: time.Now()})
	s.mu.Unlock()
	if _, err := s.all[node].Enqueue(s.t.Context(), s.queues[queue], bourse.Message{Body: body}); err != nil {
		s.t.Error(err)
	}
	s.note(confirmed, body)
}

// work starts 64 handlers for each queue.
func (s *slowCluster) work(node int) (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	handle := func(_ context.Context, d *bourse.Delivery) error {
		s.note(delivered, d.Body)
		return nil
	}
	var running sync.WaitGroup
	for _, queue := range s.queues {
		_, err := s.all[node].Purge(ctx, queue) // what an earlier load has left
		require.NoError(s.t, err)
		w, err := s.all[node].StartWork(ctx, queue, handle, bourse.WorkOptions{Concurrency: 64, AutoPrefetch: true})
		require.NoError(s.t, err)
		running.Go(func() { <-w.Done() })
	}
	return func() {
		cancel()
		running.Wait()
	}
}

// A load runs for warmUp, in which the nodes adapt to it, and is then measured.
const warmUp = 20 * slowFsync

// closedLoop runs callers that enqueue again as soon as they have their confirm. They take the nodes and the queues in turn.
func (s *slowCluster) closedLoop(callers int, measured time.Duration, nodes ...int) profile {
	start := time.Now()
	together(callers, func(i int) {
		<-time.After(time.Duration(i+1) * 97 * time.Microsecond) // so that they begin in different batches
		for time.Since(start) < warmUp+measured {
			s.enqueue(nodes[i%len(nodes)], i/len(nodes)%len(s.queues))
		}
	})
	return s.profileSince(start.Add(warmUp))
}

// openLoop enqueues about 1,000 messages a second. The interval is no fraction of an fsync, so the messages meet every phase of a round.
func (s *slowCluster) openLoop(measured time.Duration, nodes ...int) profile {
	start := time.Now()
	var calls sync.WaitGroup
	for i := 0; time.Since(start) < warmUp+measured; i++ {
		calls.Go(func() { s.enqueue(nodes[i%len(nodes)], i/len(nodes)%len(s.queues)) })
		<-time.After(987 * time.Microsecond)
	}
	calls.Wait()
	return s.profileSince(start.Add(warmUp))
}

// profile describes the messages of a load. Its unit is one fsync.
type profile struct {
	mean              [stages]float64 // from the call to the end of each stage
	confirm, delivery float64         // medians
}

func (s *slowCluster) profileSince(start time.Time) (p profile) {
	<-time.After(10 * slowFsync) // for the last deliveries
	s.mu.Lock()
	defer s.mu.Unlock()
	var took [stages][]float64
	for _, trace := range s.traces {
		for stage, at := range trace {
			if !at.IsZero() && !trace[called].Before(start) {
				took[stage] = append(took[stage], float64(at.Sub(trace[called]))/float64(slowFsync))
			}
		}
	}
	for stage, all := range took {
		for _, fsyncs := range all {
			p.mean[stage] += fsyncs / float64(len(took[called]))
		}
	}
	if n := len(took[delivered]); n > 0 {
		require.Equal(s.t, len(took[called]), n, "the handlers have not kept up")
		p.delivery = slices.Sorted(slices.Values(took[delivered]))[n/2]
	}
	if n := len(took[confirmed]); n > 0 { // one slow call may span all of a short measurement
		p.confirm = slices.Sorted(slices.Values(took[confirmed]))[n/2]
	}
	return p
}

// String gives the mean time of each stage. Confirm and delivery both follow the commit.
func (p profile) String() string {
	var b strings.Builder
	for stage := forwarded; stage < stages; stage++ {
		fmt.Fprintf(&b, "%s %.2f, ", stageNames[stage], max(p.mean[stage]-p.mean[min(stage-1, committed)], 0))
	}
	return fmt.Sprintf("%sin all %.2f", b.String(), max(p.mean[confirmed], p.mean[delivered]))
}
