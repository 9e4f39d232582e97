package group

import (
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: where all nodes propose, the proposer of each command hears its outcome, whoever leads and whatever is lost. Method: a log that is
// stepped by hand.

// follow makes another node lead in a term.
func (p *steppedLog) follow(term uint64) {
	p.leader = func(uint64) (uint64, uint64, bool, error) { return 2, term, true, nil }
	p.leaderChanges.Add(1)
}

// shared returns a log that has begun its stream, while another node leads.
func shared(t *testing.T) *steppedLog {
	p := newSteppedLogOf(t, 1, 1, threeMembers)
	p.follow(5)
	p.groups.Share()
	sent := p.stepOnce()
	if len(sent) != 1 || raftentry.ParseHeader(sent[0]).Kind != raftentry.KindBeginStream {
		t.Fatalf("shared, the log sent %d batches", len(sent))
	}
	p.streaming.beginning = nil
	p.commit(sent[0])
	if sent := p.stepOnce(); len(sent) > 0 || p.m.Leading() {
		t.Fatalf("%d batches sent, leading: %v", len(sent), p.m.Leading())
	}
	return p
}

func TestStreamOfFollower(t *testing.T) {
	p := shared(t)
	s := testkit.NewStream(t)
	a, _ := p.put(s, 1)
	b, inB := p.put(s, 2)
	if sent := p.stepOnce(); len(sent) > 0 {
		t.Fatalf("%d batches sent for no reason", len(sent))
	}
	// The leader changes: what was under way is lost, without a word.
	p.follow(6)
	again := p.stepOnce()
	if len(again) != 2 {
		t.Fatalf("%d batches sent again after a change of the leader, want 2", len(again))
	}
	p.commit(again[0])
	a.Ended(t, nil)
	p.commit(inB, again[1]) // both arrive
	b.Ended(t, nil)
	if n := p.m.Count(); n != 2 {
		t.Fatalf("%d commands applied", n)
	}

	// Nothing is heard of a batch for long.
	c, _ := p.put(s, 3)
	if sent := p.stepOnce(); len(sent) > 0 {
		t.Fatalf("%d batches sent again at once", len(sent))
	}
	p.now = p.now.Add(p.env.Timing.Request())
	sent := p.stepOnce()
	if len(sent) != 1 {
		t.Fatalf("%d batches sent again after a long silence, want 1", len(sent))
	}
	p.commit(sent[0])
	c.Ended(t, nil)

	// Without a leader, proposals are taken and wait.
	p.leader = func(uint64) (uint64, uint64, bool, error) { return 0, 0, false, nil }
	d := &testkit.Try{Of: s, ID: 4, Number: 4}
	s.Open++
	if err := p.Propose(d); err != nil {
		t.Fatal(err)
	}
	if sent := p.stepOnce(); len(sent) > 0 {
		t.Fatalf("%d batches sent to nobody", len(sent))
	}
	p.now = p.now.Add(10 * p.env.Timing.Leaderless())
	p.stepOnce()
	if d.Dones > 0 {
		t.Fatalf("done with %v, and nobody can know yet", d.Err)
	}
	p.follow(7)
	sent = p.stepOnce()
	if len(sent) != 1 {
		t.Fatalf("%d batches sent to the next leader, want 1", len(sent))
	}
	p.commit(sent[0])
	d.Ended(t, nil)
}

// A node that leads goes on with its stream when it is deposed, and when it leads again.
func TestStreamOfLeader(t *testing.T) {
	p := shared(t)
	s := testkit.NewStream(t)
	a, inA := p.put(s, 1)
	p.term = 8
	p.leader = func(uint64) (uint64, uint64, bool, error) { return 1, p.term, true, nil }
	sent := p.stepOnce()
	if len(sent) != 1 || raftentry.ParseHeader(sent[0]).Kind != raftentry.KindOpenEpoch {
		t.Fatalf("elected, the log sent %d batches", len(sent))
	}
	p.commit(sent[0], inA)
	p.stepOnce()
	if !p.m.Leading() {
		t.Fatal("no Lead(true)")
	}
	a.Ended(t, nil)
	b, inB := p.put(s, 2)
	p.follow(9)
	p.stepOnce()
	if p.m.Leading() {
		t.Fatal("no Lead(false)")
	}
	p.commit(raftentry.OpenEpoch(9), inB)
	b.Ended(t, nil)
}

// The batches of the last epoch are done before the stream begins, so that no command overtakes another.
func TestStreamAfterEpoch(t *testing.T) {
	p := newSteppedLog(t)
	s := testkit.NewStream(t)
	p.elect(5)
	a, inA := p.put(s, 1)
	p.groups.Share()
	b := &testkit.Try{Of: s, ID: 2, Number: 2}
	s.Open++
	if err := p.Propose(b); err != nil {
		t.Fatal(err)
	}
	if sent := p.stepOnce(); len(sent) > 0 {
		t.Fatalf("%d batches sent beside one of the epoch", len(sent))
	}
	p.commit(inA)
	a.Ended(t, nil)
	sent := p.stepOnce()
	if len(sent) != 1 || raftentry.ParseHeader(sent[0]).Kind != raftentry.KindBeginStream {
		t.Fatalf("the log sent %d batches, and no beginning", len(sent))
	}
	p.streaming.beginning = nil
	p.commit(sent[0])
	sent = p.stepOnce()
	if len(sent) != 1 {
		t.Fatalf("%d batches sent", len(sent))
	}
	p.commit(sent[0])
	b.Ended(t, nil)
	if !p.m.Leading() {
		t.Fatal("it leads no more")
	}
}

// What a snapshot jumps over has an unknown outcome. What comes after it is sent again.
func TestStreamSkipped(t *testing.T) {
	p := shared(t)
	s := testkit.NewStream(t)
	a, inA := p.put(s, 1)
	b, inB := p.put(s, 2)
	if err := p.replica.RecoverFromSnapshot(snapshotAfter(t, raftentry.BeginStream(p.stream, 0, 1), inA), nil, nil); err != nil {
		t.Fatal(err)
	}
	a.Ended(t, bourse.ErrUnknownOutcome)
	if b.Dones > 0 {
		t.Fatalf("done with %v, and it is still under way", b.Err)
	}
	p.commit(inB)
	b.Ended(t, nil)
}
