package machine

import (
	"bytes"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: a queue with its own log ends in both places or in none, whatever is on the way between them. Method: two machines, the metadata
// group and the queue, and random commands to both; what one orders for the other comes late, twice, in any order or not at all, until at
// the end everything is told anew, as it is when a leader changes.

// couple is a metadata group and the machine of its one queue.
type couple struct {
	t        *testing.T
	rng      *rand.Rand
	now      model.Instant
	metadata *Machine
	own      *Machine // nil: not open
	id       model.QueueID
	def      model.Settings
	used     model.Instant // the last use that the queue has accepted
	pending  []func()      // on the way
	ends     int
	left     bool // its last consumer has left, and it goes with it
	saved    int  // ends that a redeclare came before
	leaves   int
}

func (c *couple) tell(m *Machine, cmd []byte) Applied {
	res, out := m.Apply(1, cmd, nil)
	m.Check()
	for i := range out {
		if out[i].Kind == EffectRetire {
			c.retire()
		}
	}
	return res
}

// retire proposes to the metadata group what the queue ordered.
func (c *couple) retire() {
	id, revision, why := c.id, c.own.Order[0].Revision, c.own.Order[0].lifetime.deleteReason
	c.pending = append(c.pending, func() {
		before := c.metadata.Topology
		res := c.tell(c.metadata, AppendRetire(nil, c.now, id, why, revision))
		if id != c.id {
			require.Same(c.t, before, c.metadata.Topology, "a queue that is gone was deleted again")
			return
		}
		q := c.own.Order[0]
		switch res.Answer.Code {
		case AnswerStale:
			require.Equal(c.t, DeleteExpired, why)
			c.saved++
			c.redefine() // as the expirer does
		case AnswerOK:
			require.False(c.t, q.consumers.HasSubscribed())
			require.Equal(c.t, why, q.lifetime.deleteReason)
			if why == DeleteExpired {
				require.LessOrEqual(c.t, c.used+model.Instant(c.def.Expires), c.now)
				c.ends++
			} else {
				require.True(c.t, c.left)
				c.leaves++
			}
			c.own = nil
			c.declare()
		}
	})
}

// redefine passes the metadata group's present settings on to the queue.
func (c *couple) redefine() {
	id, revision := c.id, c.metadata.Topology.Revision(c.id)
	def, ok := c.metadata.Topology.QueueByID(id)
	require.True(c.t, ok)
	c.pending = append(c.pending, func() {
		if c.own == nil || id != c.id {
			return // its log is closed
		}
		had := c.own.Order[0].Revision
		res := c.tell(c.own, AppendQueueUpdate(nil, c.now, def, revision))
		require.Equal(c.t, c.left, res.Answer.Code == AnswerGone)
		if c.own.Order[0].Revision > had {
			c.used = c.now
			require.Equal(c.t, DeleteNone, c.own.Order[0].lifetime.deleteReason)
		}
	})
}

func (c *couple) declare() {
	c.tell(c.metadata, AppendDeclare(nil, c.now, 0, topology.Limits{}, []model.Declaration{c.def}))
	def, ok := c.metadata.Topology.Queue(c.def.Name)
	require.True(c.t, ok)
	if c.own == nil {
		require.NotEqual(c.t, c.id, def.ID)
		c.id = def.ID
		c.used = c.now
		c.left = false
		c.own = NewQueueMachine(model.QueueDef{ID: def.ID, Settings: c.metadata.Topology.Declared(def)}, 1)
		c.tell(c.own, AppendOpen(nil, c.now, false))
		return
	}
	c.redefine()
}

// reload takes m through a snapshot.
func (c *couple) reload(m *Machine) *Machine {
	b := m.AppendTo(nil)
	again, err := DecodeMachine(b, func(logapi.Ref) {})
	require.NoError(c.t, err)
	require.True(c.t, bytes.Equal(b, again.AppendTo(nil)))
	again.Lead(nil)
	return again
}

func (c *couple) step() {
	q := c.own.Order[0]
	consumer := model.ConsumerID(c.own.session)<<32 | model.ConsumerID(1+c.rng.IntN(3))
	lasts := q.lifetime.deleteReason == DeleteNone
	switch c.rng.IntN(12) {
	case 0, 1:
		c.now += model.Instant(c.rng.IntN(12)) * model.Instant(time.Second)
	case 2:
		if end := q.lifetimeEnd(); end != 0 {
			c.now = max(c.now, end+model.Instant(c.rng.IntN(3)-1))
		}
	case 3, 4:
		c.tell(c.own, AppendTick(nil, c.now))
	case 5:
		res := c.tell(c.own, Attach{Queue: c.id, Consumer: consumer, Prefetch: int32(c.rng.IntN(2))}.AppendTo(nil, c.now))
		if res.Answer.Code == AnswerOK {
			require.True(c.t, lasts)
			c.used = c.now
		}
	case 6:
		was := q.consumers.HasSubscribed()
		c.tell(c.own, Detach{Queue: c.id, Consumer: consumer}.AppendTo(nil, c.now))
		if was && !q.consumers.HasSubscribed() {
			c.used = c.now
			c.left = c.def.AutoDelete
		}
	case 7:
		if res := c.tell(c.own, Take{Queue: c.id, Consumer: consumer}.AppendTo(nil, c.now)); res.Answer.Code == AnswerEmpty {
			require.True(c.t, lasts)
			c.used = c.now
		}
	case 8:
		c.declare()
	case 9:
		if c.rng.IntN(4) == 0 {
			was := q.consumers.HasSubscribed()
			c.tell(c.own, AppendOpen(nil, c.now, c.rng.IntN(2) == 0))
			if was {
				c.used = c.now
				c.left = c.def.AutoDelete
			}
		}
	case 10:
		c.own = c.reload(c.own)
		c.metadata = c.reload(c.metadata)
	}
	for len(c.pending) > 0 && c.rng.IntN(3) == 0 {
		i := c.rng.IntN(len(c.pending))
		one := c.pending[i]
		if k := c.rng.IntN(8); k > 1 { // else it comes again
			c.pending = append(c.pending[:i], c.pending[i+1:]...)
			if k == 2 {
				continue // it is lost
			}
		}
		one()
	}
}

func TestLifetimeInAnOwnLog(t *testing.T) {
	seed := *walkSeed
	if seed == 0 {
		seed = uint64(testenv.Seed())
	}
	t.Logf("seed %d", seed)
	ends, saved, leaves := 0, 0, 0
	walks := testenv.Size(testenv.Quick(30, 90), 300)
	for walk := range uint64(walks) {
		c := &couple{
			t: t, rng: rand.New(rand.NewPCG(seed, walk)), now: model.Instant(1_700_000_000 * time.Second),
			metadata: NewMachine(RoleMetadata, topology.New(topology.Limits{})), def: model.Settings{Name: "q", Expires: 10 * time.Second},
		}
		c.def.AutoDelete = walk%3 == 1
		c.def.Transient = c.def.AutoDelete
		c.declare()
		for range 150 {
			c.step()
		}
		// Everybody leaves, and leaders are made anew until nothing is left to do.
		c.left = c.left || c.def.AutoDelete && c.own.Order[0].consumers.HasSubscribed()
		c.tell(c.own, AppendOpen(nil, c.now, false))
		c.pending = nil
		id := c.id
		for range 3 {
			c.now += model.Instant(10 * time.Second)
			if c.id == id {
				c.tell(c.own, AppendTick(nil, c.now))
				c.redefine()
				if c.own.Order[0].lifetime.deleteReason != DeleteNone {
					c.retire()
				}
			}
			for _, one := range c.pending {
				one()
			}
		}
		require.NotEqual(t, id, c.id, "a queue that nobody uses is still there")
		ends = ends + c.ends
		saved = saved + c.saved
		leaves = leaves + c.leaves
	}
	require.Greater(t, ends, walks)
	require.Greater(t, saved, walks/3)
	require.Greater(t, leaves, walks/3)
}

// A lifetime in a snapshot that no machine can have is refused.
func TestLifetimeDecodesStrictly(t *testing.T) {
	for _, c := range []struct {
		name    string
		lease   lifetime
		expires time.Duration // -1: it goes with its last consumer
		own, ok bool
	}{
		{"ending without its last consumer", lifetime{deleteReason: DeleteNoConsumers}, -1, true, true},
		{"ending without its last consumer beside the metadata group", lifetime{deleteReason: DeleteNoConsumers}, -1, false, false},
		{"ending without its last consumer, which it bears", lifetime{deleteReason: DeleteNoConsumers}, 0, true, false},
		{"none", lifetime{}, 0, false, true},
		{"begun", lifetime{begun: true, since: 7}, 1, false, true},
		{"begun in its shard", lifetime{begun: true, since: 7}, 1, true, true},
		{"not begun", lifetime{}, 1, false, false},
		{"not begun in its shard", lifetime{}, 1, true, true},
		{"of a queue that does not expire", lifetime{begun: true}, 0, true, false},
		{"ending", lifetime{begun: true, deleteReason: DeleteExpired}, 1, true, true},
		{"ending beside the metadata group", lifetime{begun: true, deleteReason: DeleteExpired}, 1, false, false},
		{"ending before it began", lifetime{deleteReason: DeleteExpired}, 1, true, false},
		{"ending in a way that there is not", lifetime{begun: true, deleteReason: lastDeleteReason + 1}, 1, true, false},
	} {
		q := Queue{Def: model.QueueDef{Settings: model.Settings{Expires: max(c.expires, 0), AutoDelete: c.expires < 0}}}
		r := wire.NewReader((&Queue{lifetime: c.lease}).appendLifetime(nil))
		q.decodeLifetime(&r, c.own)
		require.Equal(t, c.ok, r.Done() == nil, c.name)
		if c.ok {
			require.Equal(t, c.lease, q.lifetime, c.name)
		}
	}
}
