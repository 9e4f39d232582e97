package cluster

import (
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: on slow disks a command waits for the fsync that stores it, for its hops, and for as few other fsyncs as possible. Method: three
// nodes in virtual time, where only fsyncs and hops take any. With -v the tests print where the messages of each load have waited.

const (
	nearHop = slowFsync / 20
	farHop  = slowFsync / 4

	atLeader, atFollower, atOtherFollower = 0, 1, 2
)

// onSlowDisks runs a test on one CPU, so that goroutines which are ready at the same instant run in the same order on a busy machine too.
func onSlowDisks(t *testing.T, setUp slowSetUp, test func(*testing.T, *slowCluster)) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	testkit.InBubble(t, func(t *testing.T) { test(t, startSlowCluster(t, setUp)) })
}

// exactly checks a median, and atMost a mean. Both are in fsyncs.
func exactly(t *testing.T, load string, p profile, want, got float64) {
	t.Helper()
	t.Logf("%s: %v", load, p)
	require.InDelta(t, want, got, 0.001, load)
}

func atMost(t *testing.T, load string, p profile, want float64) {
	t.Helper()
	t.Logf("%s: %v", load, p)
	require.LessOrEqual(t, max(p.mean[confirmed], p.mean[delivered]), want, load)
}

func TestSlowDisksCommitInRounds(t *testing.T) {
	for _, hop := range []time.Duration{nearHop, farHop}[:sized(1, 2)] {
		t.Run(fmt.Sprint(hop), func(t *testing.T) { onSlowDisks(t, slowSetUp{hop: hop, leaders: []int{atLeader}}, checkRounds) })
	}
}

func checkRounds(t *testing.T, s *slowCluster) {
	const short, long = 20 * slowFsync, 600 * slowFsync
	hop := float64(s.hop) / float64(slowFsync)
	round := 1 + 4*hop // to the leader, to the followers, back, and the commit

	p := s.closedLoop(1, short, atLeader)
	exactly(t, "one caller at the leader", p, 1+2*hop, p.confirm)
	p = s.closedLoop(1, short, atFollower)
	exactly(t, "one caller at a follower", p, round, p.confirm)
	p = s.closedLoop(64, short, atLeader)
	exactly(t, "64 callers at the leader", p, 1+2*hop, p.confirm)

	defer s.work(atOtherFollower)()
	p = s.closedLoop(1, short, atFollower)
	exactly(t, "one caller, with acks", p, round, p.delivery)
	p = s.closedLoop(64, short, atFollower)
	exactly(t, "64 callers at a follower", p, round, p.confirm)
	p = s.closedLoop(64, short, atLeader, atFollower, atOtherFollower)
	exactly(t, "64 callers on all nodes", p, round, p.confirm)

	// Such a message waits for the next round, which is half a round on average. A node that waits for its callers in vain then skips
	// that wait for up to 64 rounds, so the mean is only steady over several hundred.
	atMost(t, "1,000 a second at a follower", s.openLoop(long, atFollower), 1.6*round)
	atMost(t, "1,000 a second on all nodes", s.openLoop(long, atLeader, atFollower, atOtherFollower), 1.6*round)
}

// With several busy groups all step workers are always in an fsync. Only the wait for the follower's own step worker is saved.
func TestSlowDisksWithSeveralLeaders(t *testing.T) {
	onSlowDisks(t, slowSetUp{hop: nearHop, leaders: []int{0, 1, 2}}, func(t *testing.T, s *slowCluster) {
		defer s.work(0)()
		p := s.openLoop(100*slowFsync, 0, 1, 2)
		atMost(t, "1,000 a second on all nodes", p, 3.5)
		require.Zero(t, p.mean[forwarded])
	})
}

// A follower with a slower disk does not slow down the callers of other nodes, although it proposes too. After a stall of any disk no
// message is missing or stored twice, and the rounds begin again.
func TestSlowDisksThatDiffer(t *testing.T) {
	onSlowDisks(t, slowSetUp{hop: nearHop, leaders: []int{atLeader}}, func(t *testing.T, s *slowCluster) {
		s.extra[atOtherFollower].Store(int64(9 * slowFsync))
		p := s.closedLoop(2, 100*slowFsync, atLeader, atOtherFollower)
		exactly(t, "beside a slower follower", p, 1+2*0.05, p.confirm)
		s.extra[atOtherFollower].Store(0)

		for _, node := range []int{atFollower, atLeader}[:sized(1, 2)] {
			s.extra[node].Store(int64(3 * time.Second))
			time.AfterFunc(20*slowFsync, func() { s.extra[node].Store(0) })
			together(6, func(i int) { s.enqueue(i%3, 0) })
			<-time.After(4 * time.Second)
			p = s.closedLoop(12, 30*slowFsync, atLeader, atFollower, atOtherFollower)
			exactly(t, "after a stall", p, 1+4*0.05, p.confirm)
		}
		stored, err := s.all[atLeader].Purge(t.Context(), s.queues[0])
		require.NoError(t, err)
		require.Len(t, s.traces, stored)
	})
}

// A read at such a node takes longer than a request may.
func TestAVerySlowDiskLeavesItsNodeReady(t *testing.T) {
	testenv.NotQuick(t)
	onSlowDisks(t, slowSetUp{hop: nearHop, leaders: []int{atLeader}}, func(t *testing.T, s *slowCluster) {
		s.extra[atOtherFollower].Store(int64(1500 * time.Millisecond))
		defer s.extra[atOtherFollower].Store(0)
		for second := range 45 {
			s.closedLoop(1, 50*time.Millisecond, atLeader)
			<-time.After(time.Second)
			h := s.all[atOtherFollower].Health()
			require.True(t, h.Ready || second < 25, "after %d seconds: %s", second, h.WhyNotReady) // the slowness must be noticed first
		}
	})
}

// A node that does not pace is like one with a Pebble store: it sets no marks, and passes those of others to Dragonboat.
func TestSlowDisksWithUnpacedNodes(t *testing.T) {
	cases := map[string][]int{"leader": {atLeader}}
	if *long {
		cases["follower"] = []int{atFollower}
		cases["all"] = []int{atLeader, atFollower, atOtherFollower}
	}
	for name, unpaced := range cases {
		t.Run(name, func(t *testing.T) {
			onSlowDisks(t, slowSetUp{hop: nearHop, leaders: []int{atLeader}, unpaced: unpaced}, func(t *testing.T, s *slowCluster) {
				p := s.closedLoop(1, 20*slowFsync, atFollower)
				exactly(t, "one caller at a follower", p, 1.2, p.confirm)
				defer s.work(atOtherFollower)()
				atMost(t, "1,000 a second on all nodes", s.openLoop(50*slowFsync, atLeader, atFollower, atOtherFollower), 4.5)
			})
		})
	}
}

// The callers of a node share its rounds, so those of a queue that is stopped or slow must not hold up the others.
func TestAStalledGroupHoldsUpNoOther(t *testing.T) {
	onSlowDisks(t, slowSetUp{hop: nearHop, leaders: []int{atLeader, atOtherFollower}}, func(t *testing.T, s *slowCluster) {
		const stall = 300 * time.Millisecond // too short for an election
		stalled := s.queues[1]
		s.queues = s.queues[:1]
		alone := s.closedLoop(64, 50*slowFsync, atFollower)

		s.extra[atOtherFollower].Store(int64(stall))
		var waiting sync.WaitGroup
		for range 64 {
			waiting.Go(func() {
				for range 2 {
					_, err := s.all[atFollower].Enqueue(t.Context(), stalled, bourse.Message{})
					assert.NoError(t, err)
				}
			})
		}
		beside := s.closedLoop(64, 50*slowFsync, atFollower)
		s.extra[atOtherFollower].Store(0)
		waiting.Wait()
		atMost(t, "beside a stalled group", beside, 1.1*alone.mean[confirmed])
	})
}
