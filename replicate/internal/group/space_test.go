package group

import (
	"context"
	"errors"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/storage"
)

// Goal: a log proposes no more than the disks can take, and no call waits for ever because they are full. Method: a log that is stepped by
// hand, with a made-up disk and made-up reports of the other members.

// sizedProposal is a publish of so many bytes.
type sizedProposal struct {
	bytes int
	ctx   context.Context
}

func (p sizedProposal) AppendTo(dst []byte) []byte { return append(dst, make([]byte, p.bytes)...) }

func (p sizedProposal) Patience() context.Context { return p.ctx }

func (sizedProposal) Durable() bool { return true }

func (sizedProposal) Done(logapi.Answer, error) {}

// Between two reports all nodes together must stay within the headroom of a majority.
func TestEachNodeProposesItsShare(t *testing.T) {
	const headroom = 3 << 20
	roomy := peers.SpaceReport{Total: 1, Headroom: diskBytes, Room: diskBytes}
	limited := peers.SpaceReport{Total: 1, Headroom: headroom, Room: diskBytes}
	refused := peers.View{Contact: peers.Up, Hello: &peers.Hello{Space: roomy}, Refusal: &peers.Refusal{}}
	full, degraded := peers.SpaceReport{Total: 1, Full: true}, peers.SpaceReport{Total: 1, Headroom: diskBytes, Degraded: true}
	up := func(r peers.SpaceReport) peers.View {
		return peers.View{Contact: peers.Up, Hello: &peers.Hello{Space: r}}
	}
	for name, c := range map[string]struct {
		peers    [2]peers.View
		accepted int
		err      error
	}{
		"all limited":    {[2]peers.View{up(limited), up(limited)}, 11, context.Canceled},
		"one full":       {[2]peers.View{up(limited), up(full)}, 11, context.Canceled},
		"one dead":       {[2]peers.View{up(limited), {Contact: peers.Gone, Hello: &peers.Hello{Space: roomy}}}, 11, context.Canceled},
		"one refused":    {[2]peers.View{up(full), refused}, 0, bourse.ErrDiskFull},
		"full, degraded": {[2]peers.View{up(full), up(degraded)}, 0, bourse.ErrDiskFull},
		"one has space":  {[2]peers.View{up(full), up(roomy)}, 30, nil},
		"no report":      {[2]peers.View{up(full), {Contact: peers.Up}}, 30, nil},
		"no majority":    {[2]peers.View{}, 30, nil},
	} {
		t.Run(name, func(t *testing.T) {
			l := newSteppedLogOf(t, 1, 1, threeMembers)
			l.sees(c.peers)
			l.groups.Share()
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			accepted, err := 0, error(nil)
			for ; accepted < 30; accepted++ {
				if accepted%4 == 0 { // what is on its way still counts after a measurement
					l.env.Space.Measure()
				}
				err = l.Propose(sizedProposal{100_000, ctx})
				if err != nil {
					break
				}
			}
			if accepted != c.accepted || !errors.Is(err, c.err) {
				t.Fatalf("%d accepted, then %v; want %d, then %v", accepted, err, c.accepted, c.err)
			}
		})
	}
}

// sees sets what the node knows about the nodes 2 and 3.
func (p *steppedLog) sees(views [2]peers.View) {
	for i, view := range views {
		p.peers.Update(uint64(i+2), func(v *peers.View) { *v = view })
	}
}

// Each attempt behind a lost batch is stored.
func TestRepeatsStayWithinTheDisk(t *testing.T) {
	p := newSteppedLog(t)
	p.elect(1)
	p.env.Space.Measure()
	for range 6 {
		testkit.Must(p.Propose(sizedProposal{1 << 20, t.Context()}))
		p.stepOnce()
	}
	repeats := func() int {
		p.env.Space.Measure()
		p.gapSeen = true
		return len(p.stepOnce())
	}
	if again := repeats(); again != 6 {
		t.Fatalf("with enough space %d batches were sent again", again)
	}
	p.free = storage.DefaultSegmentBytes*3/2 + 15<<20 // both attempts may take 12 MiB of it
	if again, last := repeats(), repeats(); again != 3 || last != 1 {
		t.Fatalf("%d batches were sent again, and then %d; want 3 and 1", again, last)
	}
}

func TestStalledProposalsEnd(t *testing.T) {
	degraded := peers.View{Contact: peers.Up, Hello: &peers.Hello{Space: peers.SpaceReport{Total: 1, Degraded: true}}}
	for name, c := range map[string]struct {
		free  int64
		peers [2]peers.View
		ends  bool
	}{
		"degraded":             {0, [2]peers.View{}, true},
		"degraded beside dead": {diskBytes, [2]peers.View{degraded}, true},
		"another is degraded":  {diskBytes, [2]peers.View{degraded, {Contact: peers.Up}}, false},
		"alone":                {diskBytes, [2]peers.View{}, false},
	} {
		t.Run(name, func(t *testing.T) {
			p, s := shared(t), testkit.NewStream(t)
			sent, inSent := p.put(s, 1)
			p.leader = func(uint64) (uint64, uint64, bool, error) { return 0, 0, false, nil }
			unsent := &testkit.Try{Of: s, ID: 2, Number: 2, Extra: maxUnsentBytes}
			s.Open++
			testkit.Must(p.Propose(unsent))
			ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
			defer cancel()
			blocked := make(chan error, 1)
			go func() { blocked <- p.Propose(sizedProposal{1, ctx}) }() // ends with ctx

			p.free = c.free
			p.sees(c.peers)
			p.env.Space.Measure()
			p.stepOnce()
			if sent.Dones+unsent.Dones > 0 {
				t.Fatal("a proposal has ended before the lease")
			}
			p.now = p.now.Add(timing.MinLease)
			p.stepOnce()
			var outcome, refusal error = nil, context.Canceled
			if c.ends {
				p.now = p.now.Add(timing.MinLease) // the next pass finds the proposals that have ended
				p.stepOnce()
				outcome = bourse.ErrUnknownOutcome
				refusal = bourse.ErrDiskFull
				sent.Ended(t, bourse.ErrDiskFull)
				unsent.Ended(t, bourse.ErrDiskFull)
			} else {
				cancel()
			}
			if err := <-blocked; !errors.Is(err, refusal) {
				t.Fatalf("the proposal that waited for room got %v", err)
			}

			p.free = diskBytes
			p.sees([2]peers.View{})
			p.env.Space.Measure()
			p.follow(6)
			p.commit(append([][]byte{inSent}, p.stepOnce()...)...)
			sent.Ended(t, outcome)
			unsent.Ended(t, outcome)
			next, inNext := p.put(s, 3)
			p.commit(inNext)
			next.Ended(t, nil)
		})
	}
}
