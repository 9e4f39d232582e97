package group

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftio"

	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// Goal: once a group has a new leader, nothing waits for a timeout that began under the old one. Method: a log that is stepped by hand,
// with a clock that stands still.

// tell passes a change of the leader to the log, as Dragonboat's listener does.
func (p *steppedLog) tell(term, leader uint64) {
	p.groups.LeaderUpdated(raftio.LeaderInfo{ShardID: p.groupID, Term: term, LeaderID: leader})
}

func TestCatchUpAsksNewLeaderAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, answers := newSteppedLog(t), make(chan error)
		asked := make(chan struct{}, 10)
		p.read = func(ctx context.Context) error {
			asked <- struct{}{}
			select {
			case err := <-answers:
				return err
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		go func() { _ = p.CatchUp(t.Context()) }() // ends with the last answer
		expect := func(when string, want int) {
			t.Helper()
			synctest.Wait()
			if len(asked) != want {
				t.Fatalf("%s: %d requests, want %d", when, len(asked), want)
			}
		}
		expect("the leader is dead", 1)
		p.tell(2, 0)
		expect("the election has begun", 2)
		answers <- dragonboat.ErrShardNotReady
		expect("the request was dropped", 2)
		p.tell(2, 1)
		expect("a leader is known", 3)
		p.commit(raftentry.OpenEpoch(2))
		expect("the leader has committed an entry", 4)
		answers <- nil
		synctest.Wait()
		if p.Behind() {
			t.Error("the replica is behind after CatchUp")
		}
	})
}

func TestStreamBeginsAtNewLeader(t *testing.T) {
	p := newSteppedLog(t)
	p.follow(1)
	p.groups.Share()
	for i, want := range []int{1, 0, 1, 0} {
		if i == 2 {
			p.follow(2)
		}
		if sent := p.stepOnce(); len(sent) != want {
			t.Fatalf("step %d: %d attempts to begin the stream, want %d", i, len(sent), want)
		}
	}
}

// The listener can tell of a leader before GetLeaderID does.
func TestEarlyListenerCostsNoRTT(t *testing.T) {
	p := newSteppedLog(t)
	p.tell(2, 1)
	if again, _ := p.step(p.now); again > p.env.Timing.RTT/10 {
		t.Errorf("the log looks again after %v, with an RTT of %v", again, p.env.Timing.RTT)
	}
}
