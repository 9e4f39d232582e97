package replicate

import (
	"context"
	"errors"
	"testing"

	"github.com/boursemq/bourse"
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

func (sizedProposal) Done(bourse.Answer, error) {}

// Between two reports all nodes together must stay within the headroom of a majority.
func TestEachNodeProposesItsShare(t *testing.T) {
	const headroom = 3 << 20
	roomy := spaceReport{Total: 1, Headroom: puppetDisk, Room: puppetDisk}
	limited := spaceReport{Total: 1, Headroom: headroom, Room: puppetDisk}
	refused := peerView{contact: contactUp, hello: &hello{Space: roomy}, refusal: &refusal{}}
	full, degraded := spaceReport{Total: 1, Full: true}, spaceReport{Total: 1, Headroom: puppetDisk, Degraded: true}
	up := func(r spaceReport) peerView { return peerView{contact: contactUp, hello: &hello{Space: r}} }
	for name, c := range map[string]struct {
		peers    [2]peerView
		accepted int
		err      error
	}{
		"all limited":     {[2]peerView{up(limited), up(limited)}, 11, context.Canceled},
		"one full":        {[2]peerView{up(limited), up(full)}, 11, context.Canceled},
		"one dead":        {[2]peerView{up(limited), {contact: contactGone, hello: &hello{Space: roomy}}}, 11, context.Canceled},
		"one refused":     {[2]peerView{up(full), refused}, 0, bourse.ErrDiskFull},
		"full, degraded":  {[2]peerView{up(full), up(degraded)}, 0, bourse.ErrDiskFull},
		"one has space":   {[2]peerView{up(full), up(roomy)}, 30, nil},
		"earlier release": {[2]peerView{up(full), {contact: contactUp, earlier: true}}, 30, nil},
		"no majority":     {[2]peerView{}, 30, nil},
	} {
		t.Run(name, func(t *testing.T) {
			l := newPuppetOf(t, 1, 1, threeMembers)
			l.sees(c.peers)
			l.groups.share()
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			accepted, err := 0, error(nil)
			for ; accepted < 30; accepted++ {
				if accepted%4 == 0 { // what is on its way still counts after a measurement
					l.env.Space.measureSpace()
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

// sees sets what a puppet knows about the nodes 2 and 3.
func (p *puppet) sees(views [2]peerView) {
	for i, view := range views {
		p.peers.update(uint64(i+2), func(v *peerView) { *v = view })
	}
}

// Each attempt behind a lost batch is stored.
func TestRepeatsStayWithinTheDisk(t *testing.T) {
	p := newPuppet(t)
	p.elect(1)
	p.env.Space.measureSpace()
	for range 6 {
		kitMust(p.Propose(sizedProposal{1 << 20, t.Context()}))
		p.look()
	}
	repeats := func() int {
		p.env.Space.measureSpace()
		p.missing = true
		return len(p.look())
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
	degraded := peerView{contact: contactUp, hello: &hello{Space: spaceReport{Total: 1, Degraded: true}}}
	for name, c := range map[string]struct {
		free  int64
		peers [2]peerView
		ends  bool
	}{
		"degraded":             {0, [2]peerView{}, true},
		"degraded beside dead": {puppetDisk, [2]peerView{degraded}, true},
		"another is degraded":  {puppetDisk, [2]peerView{degraded, {contact: contactUp}}, false},
		"alone":                {puppetDisk, [2]peerView{}, false},
	} {
		t.Run(name, func(t *testing.T) {
			p, s := shared(t), newStream(t)
			sent, inSent := p.put(s, 1)
			p.leader = func(uint64) (uint64, uint64, bool, error) { return 0, 0, false, nil }
			unsent := &try{of: s, id: 2, number: 2, extra: waitingBytes}
			s.open++
			kitMust(p.Propose(unsent))
			ctx, cancel := context.WithTimeout(t.Context(), kitPatience)
			defer cancel()
			blocked := make(chan error, 1)
			go func() { blocked <- p.Propose(sizedProposal{1, ctx}) }() // ends with ctx

			p.free = c.free
			p.sees(c.peers)
			p.env.Space.measureSpace()
			p.look()
			if sent.dones+unsent.dones > 0 {
				t.Fatal("a proposal has ended before the lease")
			}
			p.now = p.now.Add(leastLease)
			p.look()
			var outcome, refusal error = nil, context.Canceled
			if c.ends {
				p.now = p.now.Add(leastLease) // the next pass finds the proposals that have ended
				p.look()
				outcome = bourse.ErrUnknownOutcome
				refusal = bourse.ErrDiskFull
				sent.ended(t, bourse.ErrDiskFull)
				unsent.ended(t, bourse.ErrDiskFull)
			} else {
				cancel()
			}
			if err := <-blocked; !errors.Is(err, refusal) {
				t.Fatalf("the proposal that waited for room got %v", err)
			}

			p.free = puppetDisk
			p.sees([2]peerView{})
			p.env.Space.measureSpace()
			p.follow(6)
			p.commit(append([][]byte{inSent}, p.look()...)...)
			sent.ended(t, outcome)
			unsent.ended(t, outcome)
			next, inNext := p.put(s, 3)
			p.commit(inNext)
			next.ended(t, nil)
		})
	}
}
