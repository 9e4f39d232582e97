package group

import (
	"slices"
	"testing"

	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Goal: a leader moves only when its log is at rest, only to a node that keeps up, and a handover that fails holds nothing up for long.
// Method: three logs stepped by hand, on a clock of the test, between which the test plays Raft.

// threeLogs has the logs of one group on three nodes. Node 1 leads at first.
type threeLogs struct {
	all              []*steppedLog
	leader, term     uint64
	away             uint64   // the node that applies nothing
	ignoresTransfers bool     // Dragonboat ignores requests
	asked            []uint64 // the nodes for which Dragonboat was asked
	calls            int
}

func newThreeLogs(t *testing.T, share bool) *threeLogs {
	c := &threeLogs{leader: 1, term: 5}
	for id := uint64(1); id <= 3; id++ {
		p := newSteppedLogOf(t, id, 2, threeMembers)
		p.leader = func(uint64) (uint64, uint64, bool, error) { return c.leader, c.term, c.leader != 0, nil }
		p.transfer = func(to uint64) error {
			c.asked = append(c.asked, to)
			if !c.ignoresTransfers {
				c.leader = to
				c.term++
			}
			return nil
		}
		p.groups.shared.Store(share)
		c.all = append(c.all, p)
	}
	c.run(3)
	return c
}

// run lets a number of RTTs pass. The entries that are sent in one RTT are applied before the next.
func (c *threeLogs) run(rtts int) {
	for range rtts {
		var sent [][]byte
		for _, p := range c.all {
			sent = append(sent, p.stepOnce()...)
		}
		c.commit(sent...)
	}
}

func (c *threeLogs) commit(entries ...[]byte) {
	for _, b := range entries {
		if n, _ := raftentry.NoteOf(raftentry.ParseHeader(b), b); n.Verb == raftentry.NoteRequest || n.Verb == raftentry.NoteOffer {
			c.calls++
		}
	}
	for _, p := range c.all {
		if p.env.NodeID != c.away {
			p.commit(entries...)
		}
	}
}

// leave makes a node give up its leadership. If it leads, it names node 2.
func (c *threeLogs) leave(node int) { c.all[node-1].groups.Leave(map[uint64]uint64{2: 2}) }

// want makes a node ask for the leadership.
func (c *threeLogs) want(node int) { c.all[node-1].handover.Want(c.term) }

func TestWhoSucceeds(t *testing.T) {
	for name, x := range map[string]struct {
		do   func(*threeLogs)
		want []uint64
	}{
		"nobody calls":            {func(*threeLogs) {}, nil},
		"the leader leaves":       {func(c *threeLogs) { c.leave(1) }, []uint64{2}},
		"it names another":        {func(c *threeLogs) { c.leave(1); c.all[0].handover.NameSuccessor(3) }, []uint64{3}},
		"the named one is down":   {func(c *threeLogs) { c.away = 2; c.leave(1) }, []uint64{3}},
		"the named one leaves":    {func(c *threeLogs) { c.leave(2); c.leave(1) }, []uint64{3}},
		"all leave":               {func(c *threeLogs) { c.leave(3); c.leave(2); c.leave(1) }, nil},
		"a node wants to lead":    {func(c *threeLogs) { c.want(3) }, []uint64{3}},
		"two do":                  {func(c *threeLogs) { c.want(2); c.want(3) }, []uint64{2}},
		"one that leaves":         {func(c *threeLogs) { c.leave(3); c.want(3) }, nil},
		"one that hears nothing":  {func(c *threeLogs) { c.away = 3; c.want(3) }, nil},
		"after an earlier leader": {func(c *threeLogs) { c.want(3); c.term++ }, nil},
		"one with more to apply": {func(c *threeLogs) {
			c.all[2].ahead = 1
			c.want(3)
		}, nil},
		"a node goes on writing": {func(c *threeLogs) {
			c.away = 2
			c.want(3)
			for range 2 * timing.ElectionRTT {
				c.run(1)
				c.commit(raftentry.OpenEpoch(1))
			}
		}, nil},
	} {
		c := newThreeLogs(t, true)
		x.do(c)
		c.run(6)
		if !slices.Equal(c.asked, x.want) {
			t.Errorf("%s: Dragonboat was asked for %v, want %v", name, c.asked, x.want)
		}
	}
}

func TestHandoverHoldsBatches(t *testing.T) {
	for _, heeded := range []bool{true, false} {
		c := newThreeLogs(t, true)
		c.ignoresTransfers = true
		c.want(2)
		c.run(2)
		a := &testkit.Try{Of: testkit.NewStream(t), ID: 1, Number: 1}
		if err := c.all[2].Propose(a); err != nil {
			t.Fatal(err)
		}
		c.run(3)
		if a.Dones > 0 {
			t.Fatal("a batch was sent during a handover")
		}
		if heeded {
			c.leader = 2
			c.term++
			c.run(1)
		} else {
			c.run(timing.ElectionRTT)
		}
		a.Ended(t, nil)
	}
}

// Close waits for a successor, and asks again where Dragonboat does not listen.
func TestHandoverIsRepeated(t *testing.T) {
	c := newThreeLogs(t, true)
	p := c.all[0]
	c.ignoresTransfers = true
	p.closing = true
	c.leave(1)
	c.run(2 * timing.ElectionRTT)
	if c.calls != 2 || !slices.Equal(c.asked, []uint64{2, 2}) {
		t.Fatalf("%d calls, and Dragonboat was asked for %v", c.calls, c.asked)
	}
	// the election runs, and the log must not end
	c.leader = 0
	c.term++
	c.run(1)
	c.leader = 2
	if _, more := p.step(p.now); more {
		t.Error("the log waits although another node leads")
	}
}

// If nobody answers, Close asks Dragonboat itself, and gives up in the end.
func TestHandoverUnanswered(t *testing.T) {
	c := newThreeLogs(t, true)
	p := c.all[0]
	c.ignoresTransfers = true
	p.closing = true
	c.leave(1)
	more := true
	for i := 0; more && i < 5*timing.ElectionRTT; i++ {
		p.now = p.now.Add(p.env.Timing.RTT)
		_, more = p.step(p.now)
		p.commit(p.sent...)
		p.sent = nil
	}
	if more || !slices.Contains(c.asked, 2) || !slices.Contains(c.asked, 3) {
		t.Errorf("still waiting: %v; Dragonboat was asked for %v", more, c.asked)
	}
}

func TestNoCallsByTheOldRules(t *testing.T) {
	c := newThreeLogs(t, false)
	c.leave(1)
	c.want(2)
	c.run(3 * timing.ElectionRTT)
	if c.calls > 0 || len(c.asked) > 0 {
		t.Errorf("%d calls, and Dragonboat was asked for %v", c.calls, c.asked)
	}
}
