package group

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/replicate/internal/chansync"
	"github.com/boursemq/bourse/replicate/internal/compaction"
	"github.com/boursemq/bourse/replicate/internal/fsm"
	"github.com/boursemq/bourse/replicate/internal/handover"
	"github.com/boursemq/bourse/replicate/internal/proxy"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/rounds"
)

const (
	// MaxInFlightBytes limits the total size of the batches in flight. A single batch may be larger.
	MaxInFlightBytes = 8 << 20
	// maxUnsentBytes is the size of the unsent batches at which Propose blocks.
	maxUnsentBytes = 4 << 20
)

// Log is one Raft group as this node uses it, and implements logapi.Log. It collects proposals into batches, sends the batches to the Raft
// group, and reports their outcomes.
//
// The outcome of a batch comes from fsm.Replica.Update on this node, never from the answer to a Raft proposal, which may be lost or
// inconclusive. So Done is called once, in log order and right after Apply, whichever attempt has succeeded.
//
// Normally every node proposes through its own stream, which outlasts leaders (fsm/streams.go), and an epoch only says who leads.
// Batches belong to epochs only before Registry.Share, during an upgrade.
//
// # Epochs
//
// A node that becomes leader in a term proposes an opening with that term as its epoch. When its own replica applies
// the opening, the replica has everything that earlier leaders committed. Then the node calls Lead(true), and proposals
// are accepted as batches 1, 2, 3 of the epoch. The replica refuses repeats and everything behind a gap. This solves
// three problems:
//
//   - A batch in the middle is lost. 1. Batches 5, 6 and 7 are sent. 2. Dragonboat drops 5. 3. Batches 6 and 7 reach
//     the log and are refused, because 5 is missing. 4. All three are sent again, in order.
//   - The outcome of an attempt is unknown. The batch is sent again with the same number. If both attempts arrive, the
//     second is refused as a repeat.
//   - There are two leaders. 1. A leads in term 5 and is cut off with batches on their way. 2. B is elected in term 6
//     and opens epoch 6. 3. A is connected again, and its batches of epoch 5 are forwarded and arrive. They are stale,
//     whatever their numbers. 4. A's replica applies the opening of epoch 6. From then on it is certain that the
//     batches that A has not seen applied never will be. So their proposals end with ErrNotLeader and not with
//     ErrUnknownOutcome. Batches of A that arrive between the election of B and its opening are in order and valid.
//
// The epoch needs neither a clock nor a counter on disk: Raft has at most one leader in a term, and no node becomes
// leader twice in the same term.
type Log struct {
	env     *Env
	groups  *Registry
	groupID uint64
	session *client.Session // tells Dragonboat that proposals do not use its sessions; nil while the log is dormant
	wake    chan struct{}   // signalled by Poke, received by run, never closed; capacity 1
	ended   chan struct{}   // closed by run when it ends
	flushed chan struct{}   // closed by run when closing is set and all proposals have an outcome

	// The parts that have a state of their own.
	replica    *fsm.Replica
	client     *proxy.Client
	server     *proxy.Server
	handover   *handover.Handover
	compaction *compaction.Policy
	pace       *rounds.Proposer // guarded by mu

	// Only run uses the following fields.
	dormant         <-chan struct{}          // closed when the replica can start; nil once it has started
	opening         *dragonboat.RequestState // the running attempt to open an epoch, or nil
	openAt          time.Time                // the earliest time for another attempt to open an epoch
	resendAt        time.Time                // when to send all batches in flight again; zero if there is no need
	strandedSince   time.Time                // since when batches are in flight although this node does not lead; zero if none are
	leaderlessSince time.Time                // since when this node knows no leader; zero if it knows one
	closeBy         time.Time                // when Close stops waiting for batches
	hasLeader       bool                     // Dragonboat, or the host of a proxied log, knows who leads
	leaderless      bool                     // Dragonboat runs the replica, and does not know who leads
	term            uint64                   // the latest term that Dragonboat or the host knows
	holding         bool                     // new batches wait until those in flight are applied or all sent again
	lastSent        int                      // commands in the last new batch
	stall           stall                    // how long the oldest batch has waited, for endStall
	proxyWait       stall                    // the same for a proxied log, for stepProxied
	streaming       streaming

	// replicaMu is held while the log gets or loses a replica, and during the steps of a move. It is taken before all other locks.
	replicaMu chansync.Mutex

	reader        atomic.Pointer[logReader] // nil until the replica has started
	campaign      atomic.Pointer[campaign]  // nil unless this node tries to become the first leader
	machineLeads  bool                      // the machine was told Lead(true); guarded by the replica's lock
	leaderChanges atomic.Uint64             // counts the changes of the leader that Dragonboat's listener has reported
	reconnected   atomic.Bool               // a connection to the leader was replaced since presumedLost last looked
	caughtUpAt    atomic.Uint64             // leaderChanges+1 at the start of the last successful CatchUp, or 0

	mu            sync.Mutex // guards the fields below; taken after the replica's lock
	room          sync.Cond  // uses mu; signals that waiting has shrunk or that proposals are refused now
	hint          hint
	electedIn     uint64 // the last term whose leader was reported
	termScope     termScope
	gauge         gauge
	notes         []raftentry.Note // applied, but not passed to the handover yet
	smoothUntil   time.Time        // handover.Handover.SmoothUntil for the last epoch that this node has led
	epoch         uint64           // the epoch in which proposals are accepted; 0 if this node does not lead
	askedEpoch    uint64           // the epoch that this node last tried to open
	ownEpoch      uint64           // the epoch that this node last opened
	seq           uint64           // number of the last batch sent
	attempt       uint32           // counts the resends, so that a gap is handled once; only run changes it
	enlisted      bool             // the only waiting batch waits for a round, whose beginning wakes run
	gapSeen       bool             // a batch in flight was refused because one before it is missing
	waiting       []*batch         // batches not sent yet
	unsentBytes   int              // bytes in waiting
	inFlight      []*batch         // batches sent and not applied yet, in the order of seq
	inFlightBytes int              // bytes in flight
	unconfirmed   []*batch         // the batches that Close has given up
	stream        uint64           // the number of this node's stream; 0 while it proposes only as the leader
	begun         bool             // the stream has begun
	closing       bool             // once true, no proposal is accepted
	staysOpen     bool             // Flush has set closing, and Close has not been called yet
	cutOff        bool             // no leader was known for longer than elections take, so this node reaches no majority

	// stalled is the error for proposals that would wait for room while the log cannot make progress. It is nil otherwise.
	stalled error
}

var _ direct.GroupLog = (*Log)(nil)

// logReader is the part of dragonboat.ReadonlyLogReader that a log uses. It must not ask for the snapshot: that takes a reference, which
// keeps the snapshot's files for ever.
type logReader interface {
	GetRange() (first, last uint64)
	Term(index uint64) (uint64, error)
}

// hint is what Dragonboat's listener last said about the leader.
type hint struct{ term, leader uint64 }

func newLog(groups *Registry, groupID uint64, m direct.Replica) *Log {
	env := &groups.env
	l := &Log{env: env, groups: groups, groupID: groupID, wake: make(chan struct{}, 1), ended: make(chan struct{})}
	l.flushed = make(chan struct{})
	l.room.L = &l.mu
	l.replica = fsm.New(groupID, m, l, fsm.Env{
		Corrupt:       env.Corrupt,
		Abandon:       env.Abandon,
		TableApplied:  env.Events.TableApplied,
		LayoutApplied: groups.layoutApplied,
		Applied:       env.Applied,
		KeptLogBytes:  env.KeptLogBytes,
		KeepsBodies:   func() bool { return env.Cluster.Table() != nil },
	})
	l.client = env.Proxies.NewClient(groupID, l)
	l.server = env.Proxies.NewServer(groupID, l.replica, l)
	l.handover = handover.New(env.NodeID, env.Timing, l)
	l.compaction = env.Compaction.NewPolicy(groupID, l.replica, l)
	l.pace = env.Pacer.NewProposer(groupID, l.Poke)
	return l
}

// Poke makes run check what there is to do.
func (l *Log) Poke() { chans.Notify(l.wake) }

// run drives the log until Close.
func (l *Log) run() {
	defer close(l.ended)
	timer, yielder := time.NewTimer(time.Hour), clock.NewYielder()
	defer timer.Stop()
	for {
		again, more := l.step(time.Now())
		if !more {
			return
		}
		timer.Reset(again)
		var first, open, begin chan dragonboat.RequestResult
		b := l.firstInFlight()
		if b != nil && b.result != nil {
			first = b.result.AppliedC()
		}
		if l.opening != nil {
			open = l.opening.AppliedC()
		}
		if l.streaming.beginning != nil {
			begin = l.streaming.beginning.AppliedC()
		}
		select {
		case <-l.dormant:
			l.wakeUp()
		case <-l.wake:
			if l.moreLikely() {
				yielder.Gather()
			}
		case <-timer.C:
		case <-first:
			// The answer itself does not matter. If the batch was applied it is not in flight any more. Otherwise send
			// finds it without a running attempt.
			b.result = nil
		case <-open:
			l.opening = nil
			l.openAt = time.Now().Add(l.env.Timing.RTT) // for another attempt, if it was not applied
		case <-begin:
			l.streaming.beginning = nil
			l.streaming.beginAt = time.Now().Add(l.env.Timing.RTT) // for another attempt, if it was not applied
		}
	}
}

func (l *Log) firstInFlight() *batch {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.inFlight) == 0 {
		return nil
	}
	return l.inFlight[0]
}

// step does all the work that is due. It returns the longest time until it must be called again. more is false once the log is closed.
func (l *Log) step(now time.Time) (again time.Duration, more bool) {
	if ended := l.stepFailure(); ended {
		return 0, false
	}
	l.followRevival()
	l.chooseStream()
	term, sure := l.leads()
	proxied, soon, held := l.Proxied(), time.Duration(0), false
	if proxied {
		proxied, soon = l.stepProxied(term != 0, now)
	}
	l.updateCutOff(now)
	if !proxied {
		l.lead(term, now)
	}
	l.beginStream(now)
	if !proxied {
		held = l.stepHandover(term != 0, now)
	}
	if !proxied && l.env.Cluster.Placed() {
		if elected := l.server.Step(held); elected {
			l.env.Events.ReplicaChanged()
		}
	}
	if !held {
		if linger := l.send(now, term != 0 && !proxied); linger > 0 && (soon == 0 || linger < soon) {
			soon = linger
		}
	}
	l.expire(now)
	l.endStall(now)
	again = time.Hour
	if !proxied || l.started() {
		again = l.compaction.Step(now)
	}
	if done := l.stepClose(term, now); done {
		return 0, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	busy := len(l.inFlight)+len(l.waiting) > 0 || l.closing || l.opening == nil && term != 0 && l.epoch != term ||
		l.stream != 0 && !l.begun && l.hasLeader || l.handover.Calling(l.statusLocked(term != 0), now) || term != 0 && l.groups.IsLeaving()
	switch {
	case held, !sure: // nothing wakes run when Dragonboat has caught up with its listener
		again = l.env.Timing.RTT / 10
	case busy:
		again = l.env.Timing.RTT
	case !l.leaderlessSince.IsZero() && !l.cutOff:
		again = l.env.Timing.Leaderless() - now.Sub(l.leaderlessSince) + l.env.Timing.RTT
	}
	if soon > 0 {
		again = min(again, soon)
	}
	return min(again, l.stepCampaign(now)), true
}
