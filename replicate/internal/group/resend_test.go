package group

import (
	"testing"

	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: a batch that is only slow is stored once, and one that is lost is sent again. Method: a log that is stepped by hand.

// putLarge is put for a command that is too large to be sent again on suspicion.
func (p *steppedLog) putLarge(s *testkit.Stream, id uint64) (*testkit.Try, []byte) {
	p.t.Helper()
	t := &testkit.Try{Of: s, ID: id, Number: uint32(id), Extra: 2 * cheapResendBytes}
	s.Open++
	testkit.Must(p.Propose(t))
	if sent := p.stepOnce(); len(sent) > 0 {
		return t, sent[0]
	}
	return t, nil
}

// marker expects that the log sends a marker and nothing else.
func (p *steppedLog) marker() []byte {
	p.t.Helper()
	sent := append(p.stepOnce(), p.stepOnce()...)
	if len(sent) != 1 || len(sent[0]) != raftentry.HeaderBytes {
		p.t.Fatalf("%d batches were sent in the place of a marker", len(sent))
	}
	return sent[0]
}

func TestOnlyLostBatchesAreSentAgain(t *testing.T) {
	for name, doubt := range map[string]func(*steppedLog){
		"new leader":    func(p *steppedLog) { p.follow(p.Log.term + 1) },
		"silence":       func(p *steppedLog) { p.now = p.now.Add(8 * p.env.Timing.Request()) },
		"attempt ended": func(p *steppedLog) { p.inFlight[0].result = nil },
	} {
		t.Run(name, func(t *testing.T) {
			p, s := shared(t), testkit.NewStream(t)
			a, inA := p.putLarge(s, 1)
			b, inB := p.putLarge(s, 2)
			doubt(p)
			p.marker() // which is lost
			doubt(p)
			late := p.marker()
			c, inC := p.putLarge(s, 3)
			if inC != nil {
				t.Fatal("a batch was sent behind others that may be lost")
			}
			p.commit(inA, inB) // they were only slow
			a.Ended(t, nil)
			b.Ended(t, nil)
			if sent := p.stepOnce(); len(sent) != 1 {
				t.Fatalf("%d batches were sent, want the new one", len(sent))
			}
			p.commit(late)
			if len(p.stepOnce()) > 0 {
				t.Fatal("a batch was sent again because of an older marker")
			}

			doubt(p) // the third is lost
			first := p.marker()
			doubt(p)
			second := p.marker()
			p.commit(first)
			again := p.stepOnce()
			p.commit(second)
			if len(again) != 1 || len(p.stepOnce()) > 0 {
				t.Fatalf("%d batches were sent again, or they were sent twice", len(again))
			}
			p.commit(again...)
			c.Ended(t, nil)
			if n := p.m.Count(); n != 3 {
				t.Fatalf("%d commands are applied", n)
			}
		})
	}
}

// While the followers store nothing, the leader's attempts would fill its disk, and Dragonboat would end the process.
func TestLeaderKeepsItsLastReserve(t *testing.T) {
	p := newSteppedLog(t)
	p.elect(1)
	p.put(testkit.NewStream(t), 1)
	repeats := func(free int64) int {
		p.free = free
		p.env.Space.Measure()
		p.inFlight[0].result = nil
		return len(p.stepOnce()) + len(p.stepOnce())
	}
	if without, with := repeats(0), repeats(diskBytes); without != 0 || with != 1 {
		t.Fatalf("%d repeats without space, and %d with", without, with)
	}
}
