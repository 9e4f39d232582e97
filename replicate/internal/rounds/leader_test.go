package rounds

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/client"
	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

// Goal: whatever becomes of a round, its proposals arrive, in order and within a bounded time. Method: the test plays the step worker of a
// leader, and its followers, in virtual time.

const (
	fsync   = 2 * time.Millisecond
	rtt     = 50 * time.Millisecond
	groupID = 7
)

type node struct {
	*Pacer
	index uint64

	mu       sync.Mutex
	injected []byte // the command of each entry is one byte
	sent     []pb.Message
}

func onSlowNode(t *testing.T, test func(*testing.T, *node)) {
	synctest.Test(t, func(t *testing.T) {
		n := new(node)
		n.Pacer = New(Env{RTT: rtt, Inject: n.inject, Send: n.send, Route: func(uint64) (own, leader uint64, ok bool) { return 2, 1, true }})
		defer n.Close()
		for range 200 {
			n.store(fsync, pb.Update{ShardID: groupID, EntriesToSave: []pb.Entry{{}}})
		}
		test(t, n)
	})
}

func (n *node) inject(all []pb.Message) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, m := range all {
		for _, e := range m.Entries {
			n.injected = append(n.injected, e.Cmd...)
		}
	}
}

func (n *node) send(m pb.Message) bool {
	n.sent = append(n.sent, m)
	return true
}

func (n *node) arrived() string {
	synctest.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	return string(n.injected)
}

func (n *node) store(takes time.Duration, updates ...pb.Update) {
	n.Saving(updates)
	if takes > 0 {
		<-time.After(takes)
	}
	n.Saved()
}

// lead returns the update of a leader that stores an entry.
func (n *node) lead(group uint64, bytes int) pb.Update {
	n.index++
	entries := []pb.Entry{{Index: n.index, Cmd: make([]byte, bytes)}}
	return pb.Update{ShardID: group, EntriesToSave: entries, Messages: []pb.Message{{Type: pb.Replicate}}}
}

// commit returns how long the step has waited.
func (n *node) commit() time.Duration {
	began := time.Now()
	n.store(0, pb.Update{ShardID: groupID, State: pb.State{Commit: n.index}})
	return time.Since(began)
}

// propose reports whether the proposal was held.
func (n *node) propose(from, mark uint64, command byte) bool {
	m := pb.Message{Type: pb.Propose, ShardID: groupID, From: from, HintHigh: mark, Entries: []pb.Entry{{Cmd: []byte{command}}}}
	return len(n.Received([]pb.Message{m})) == 0
}

func (n *node) ready(from uint64) {
	m := readiness()
	m.ShardID = groupID
	m.From = from
	n.Received([]pb.Message{m})
}

func TestARoundWaitsForItsFollowers(t *testing.T) {
	onSlowNode(t, func(t *testing.T, n *node) {
		require.False(t, n.propose(2, markPaced, 'a'))
		require.False(t, n.propose(3, 0, 'b'), "a node that never says that it is ready")
		n.store(fsync, n.lead(groupID, 1))
		require.True(t, n.propose(3, 0, 'c'))
		time.AfterFunc(fsync/10, func() {
			n.propose(2, markPaced, 'd')
			n.ready(2)
		})
		require.Equal(t, fsync/10, n.commit())
		require.Equal(t, "cd", n.arrived())
	})
}

func TestHeldProposalsAlwaysArrive(t *testing.T) {
	for name, end := range map[string]func(*node){
		"the commit never comes":    func(*node) { <-time.After(fsync) },
		"a follower is never ready": func(n *node) { n.commit() },
		"another group stores":      func(n *node) { n.Saving([]pb.Update{n.lead(groupID+1, 1)}) },
		"the group stores again":    func(n *node) { n.Saving([]pb.Update{n.lead(groupID, 1)}) },
		"the node closes":           func(n *node) { n.Close() },
		"the disk has become fast": func(n *node) {
			n.disk.slow.Store(false)
			n.Saving(nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			onSlowNode(t, func(t *testing.T, n *node) {
				poked := make(chan struct{}, 9)
				local := n.NewProposer(groupID, func() { poked <- struct{}{} })
				n.propose(2, markPaced, 'a')
				n.store(fsync, n.lead(groupID, 1))
				require.True(t, n.propose(2, markPaced, 'b'))
				require.True(t, n.propose(2, markPaced, 'c'))
				require.False(t, local.Admit(true, 0))
				began := time.Now()
				end(n)
				require.Equal(t, "bc", n.arrived())
				require.NotEmpty(t, poked)
				require.LessOrEqual(t, time.Since(began), 2*fsync)
				<-time.After(fsync)
				synctest.Wait()
				require.True(t, local.Admit(true, 0))
			})
		})
	}
}

func TestRoundsThatDoNotPayAreGivenUp(t *testing.T) {
	for name, round := range map[string]func(*node){
		"a slow network": func(n *node) {
			n.store(fsync, n.lead(groupID, 1))
			<-time.After(2 * fsync)
			n.commit()
		},
		"a heavy load": func(n *node) { n.store(fsync, n.lead(groupID, heavyBytes)) },
		"two groups":   func(n *node) { n.store(fsync, n.lead(groupID, 1), n.lead(groupID+1, 1)) },
	} {
		t.Run(name, func(t *testing.T) {
			onSlowNode(t, func(t *testing.T, n *node) {
				for range maxPoints / failurePoints {
					round(n)
				}
				n.store(fsync, n.lead(groupID, 1))
				require.False(t, n.propose(2, markPaced, 'a'))
				<-time.After(pauseRTT * rtt)
				n.store(fsync, n.lead(groupID, 1))
				require.True(t, n.propose(2, markPaced, 'b'))
			})
		})
	}
}

func TestStallsDoNotMakeADiskSlow(t *testing.T) {
	onSlowNode(t, func(t *testing.T, n *node) {
		for i, takes := range slices.Repeat([]time.Duration{fsync / 10, time.Second, 5 * fsync}, 50) {
			n.store(takes, n.lead(groupID, 1))
			require.True(t, i < 20 || !n.disk.slow.Load())
		}
	})
}

func TestBatchesDoNotOvertakeEachOther(t *testing.T) {
	onSlowNode(t, func(t *testing.T, n *node) {
		p, session := n.NewProposer(groupID, nil), &client.Session{ClientID: 5}
		require.False(t, p.Admit(false, 1), "the batch in flight is with Dragonboat")
		require.False(t, p.Forward(session, []byte("again")))
		require.True(t, p.Admit(false, 0))
		require.True(t, p.Forward(session, []byte("batch")))
		require.Equal(t, "\x00batch", string(n.sent[0].Entries[0].Cmd))
		n.disk.slow.Store(false)
		require.False(t, p.Admit(false, 1), "the batch in flight has gone past Dragonboat")
		require.True(t, p.Admit(false, 0))
		require.False(t, p.Forward(session, []byte("batch")))
	})
}

func TestCallersThatDoNotReturnAreSeldomAwaited(t *testing.T) {
	var c callers
	now, waits := time.Unix(1, 0), 0
	for range 10 * maxSkips {
		c.answer(4)
		if wait := c.wait(now, fsync); wait > 0 {
			waits++
			require.Zero(t, c.wait(now.Add(wait), fsync))
		}
	}
	require.Less(t, waits, 20)
}
