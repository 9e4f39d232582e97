package machine

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: the Raft groups of a cluster come to agree, whichever commands are late or repeated. The groups hold the queues of the metadata
// group, and a message from another group arrives once. Method: command by command, with a round trip through a snapshot after each.

func newMetadata(t *testing.T) *shared {
	return newShared(t, NewMachine(RoleMetadata, topology.New(topology.Limits{})))
}

func (s *shared) declares(g topology.Grouping, ds ...model.Declaration) uint64 {
	return s.apply(g.AppendTo(AppendDeclare(nil, s.now, 0, topology.Limits{}, ds)))
}

func (s *shared) removes(ds ...model.Declaration) uint64 {
	return s.apply(AppendRemove(nil, s.now, 0, 0, ds))
}

// follows makes s the first group of a metadata group, and returns the commands.
func (s *shared) follows(metadata *shared) (cmds [][]byte) {
	plan := metadata.m.Topology.Plans()[0]
	for step := s.m.NextPlacement(plan); step != nil; step = s.m.NextPlacement(plan) {
		cmds = append(cmds, step.AppendTo(nil, s.now))
		s.apply(cmds[len(cmds)-1])
	}
	return cmds
}

// survivesDamage changes each byte of the snapshot. What still decodes can be used.
func (s *shared) survivesDamage() {
	whole := s.m.AppendTo(nil)
	for i := range whole {
		for _, to := range []byte{0, 1, 100} {
			b := slices.Clone(whole)
			b[i] = to
			if m, err := DecodeMachine(b, func(logapi.Ref) {}); err == nil {
				m.Topology.CheckGroups()
				require.NotEmpty(s.t, m.AppendTo(nil))
			}
		}
	}
}

func TestRaftGroupOfANewQueue(t *testing.T) {
	s := newMetadata(t)
	group := func(name, set string, most int, loads ...topology.Load) int {
		require.Equal(t, AnswerOK, s.declares(topology.Grouping{MaxGroups: most, Loads: loads}, model.Settings{Name: name, AtomicSet: set}))
		def, _ := s.m.Topology.Queue(name)
		return int(s.m.Topology.Group(def.ID))
	}
	require.Equal(t, 3, group("a", "set", 2))
	require.Equal(t, 3, group("b", "set", 2), "with its set, though there is room for a group")
	require.Equal(t, 5, group("c", "", 2))
	require.Equal(t, 5, group("d", "", 2), "the one with fewer queues")
	require.Equal(t, 5, group("e", "", 2, topology.Load{Group: 3, Commands: 100}), "the one with less load")
	require.Equal(t, 3, group("a", "set", 9), "a queue never moves")
	require.Equal(t, 0, group("own", "", 0))
	require.Equal(t, AnswerError, s.declares(topology.Grouping{}, model.Settings{Name: "a", AtomicSet: "other"}))
	s.removes(model.Settings{Name: "a"}, model.Settings{Name: "b"})
	require.Equal(t, 3, group("f", "", 9, topology.Load{Group: 3, Commands: 100}), "an empty group before a new one")
	s.survivesDamage()
}

func TestRaftGroupFollowsInSteps(t *testing.T) {
	c, g := newMetadata(t), newShared(t, NewGroupMachine())
	var all []model.Declaration
	for i := range placeStep + 2 {
		all = append(all, model.Settings{Name: fmt.Sprint("q", i)})
	}
	c.declares(topology.Grouping{MaxGroups: 1}, all...)
	early, cmds := c.m.Topology.Plans()[0], g.follows(c)
	require.Len(t, cmds, 2)
	require.Len(t, g.m.Order, len(all))

	// A queue is deleted before the group has heard of it.
	c.declares(topology.Grouping{MaxGroups: 1}, model.Settings{Name: "brief"})
	cmds = append(cmds, g.m.NextPlacement(c.m.Topology.Plans()[0]).AppendTo(nil, g.now))
	c.removes(append(all[1:], model.Settings{Name: "brief"})...)
	require.Len(t, g.follows(c), 2)
	g.apply(AppendPause(nil, g.now, 2, true))
	for _, late := range cmds {
		g.apply(late)
	}
	require.Len(t, g.m.Order, 1, "a deleted queue is back")
	require.True(t, g.m.Order[0].Paused(), "a queue has begun anew")

	c.declares(topology.Grouping{MaxGroups: 1}, model.Settings{Name: "q1", Expires: time.Minute})
	g.follows(c)
	require.Nil(t, g.m.NextPlacement(early), "a broker that lags would drop a queue that it does not know")
	for _, q := range g.m.Order { // each has its own revision
		require.Equal(t, AnswerOK, g.apply(AppendQueueUpdate(nil, g.now, q.Def, 1)))
	}
	g.passes(time.Minute)
	require.Equal(t, []DeleteReason{DeleteNone, DeleteExpired}, []DeleteReason{g.m.Order[0].DeleteReason(), g.m.Order[1].DeleteReason()})
	g.survivesDamage()
	require.Panics(t, func() { c.apply(cmds[0]) })
}

func TestTransferArrivesOnce(t *testing.T) {
	s := newShared(t, NewQueueMachine(model.QueueDef{ID: 2, Settings: model.Settings{Name: "q", MaxMessages: 3}.WithDefaults()}, 1))
	sends := func(c model.Receipt, answer uint64, holds int) {
		t.Helper()
		cmd := model.AppendMessage(AppendTransfer(nil, s.now, c), &model.Message{Body: []byte("dead")},
			model.MessageID{Instance: 1, Number: 1}, nil)
		var e model.Envelope
		require.NoError(t, e.Find(cmd))
		require.Equal(t, "dead", string(e.Body))
		require.Equal(t, answer, s.apply(cmd))
		require.Equal(t, holds, s.m.Order[0].Size())
	}
	dead := func(seq, seen uint64) model.Receipt {
		return model.Receipt{Source: 9, Transfer: model.DeadLetterTransfer(7, seq), Queue: 2, Seen: seen}
	}
	sends(dead(1, 10), AnswerOK, 1)
	s.passes(model.MaxDelay)
	sends(dead(1, 11), AnswerOK, 1)
	s.apply(AppendForget(nil, s.now, []model.Receipt{dead(1, 12)}))
	s.apply(AppendForget(nil, s.now, []model.Receipt{dead(0, 5)})) // of a node that lags
	require.Empty(t, s.m.Receipts(model.Receipt{}, 9))
	sends(dead(1, 11), AnswerStale, 1)
	sends(dead(2, 12), AnswerOK, 2)
	runAt := model.Receipt{Source: 1, Transfer: model.RunTransfer("nightly", 5), Queue: 2, Seen: 1}
	sends(runAt, AnswerOK, 3)
	sends(runAt, AnswerOK, 3)
	sends(dead(3, 12), AnswerFull, 3)
	require.Equal(t, []model.Receipt{runAt}, s.m.Receipts(model.Receipt{}, 1))
	require.Equal(t, []model.Receipt{dead(2, 12)}, s.m.Receipts(runAt, 9))
	s.survivesDamage()

	require.True(t, s.m.TransferPending(model.ReplayTransfer(2, 1, 1)))
	require.False(t, s.m.TransferPending(model.DeadLetterTransfer(2, 1)) || s.m.TransferPending(model.ReplayTransfer(3, 1, 1)))
	require.False(t, s.m.TransferPending(model.ReplayTransfer(2, 1, 2)), "an edit makes it another message")
	s.apply(AppendPurge(nil, s.now, 2))
	require.False(t, s.m.TransferPending(model.ReplayTransfer(2, 1, 1)))
	sends(dead(3, 12), AnswerOK, 1)
}

func TestRunStaysPendingOverAnUpdate(t *testing.T) {
	s := newMetadata(t)
	s.declares(topology.Grouping{}, model.Schedule{Name: "s", Every: time.Minute})
	due := s.now + model.Instant(time.Minute)
	s.apply(model.ScheduleRun{Schedule: 2, Next: due}.AppendTo(nil, s.now))
	s.passes(time.Minute)
	s.apply(AppendUpdate(nil, s.now, 0, model.Schedule{Name: "s", Every: time.Hour}))
	require.True(t, s.m.TransferPending(model.RunTransfer("s", due)))
	require.False(t, s.m.TransferPending(model.RunTransfer("other", due)))
	s.apply(model.ScheduleRun{Schedule: 3, Due: due, Outcome: model.OutcomeElsewhere, RunAt: due, Next: 2 * due}.AppendTo(nil, s.now))
	require.False(t, s.m.TransferPending(model.RunTransfer("s", due)))
}

func TestReroutesWaitForEachSession(t *testing.T) {
	s, g := newMetadata(t), topology.Grouping{MaxGroups: 1}
	s.joins(1, 1)
	s.joins(2, 1)
	s.apply(AppendRoutes(nil, 1, 0))
	require.False(t, KnowsTime(AppendRoutes(nil, 1, 0)))
	exchange, binding := route.Exchange{Name: "x"}, route.Binding{Exchange: "x", Queue: "q"}
	require.Equal(t, AnswerOK, s.declares(g, exchange, model.Settings{Name: "q"}, model.Schedule{Name: "s", Every: time.Hour}))
	require.Equal(t, AnswerNumber+1, s.declares(g, binding))
	require.Equal(t, AnswerNumber+1, s.declares(g, binding), "a repeat waits for the same")
	s.apply(AppendRoutes(nil, 1, 1))
	require.False(t, s.m.AllRoute(1))
	s.joins(2, 2)
	require.True(t, s.m.AllRoute(1))
	require.Equal(t, AnswerNumber+2, s.removes(model.Settings{Name: "q"}), "its binding goes too")
	s.declares(g, model.Settings{Name: "q"})
	require.Equal(t, AnswerOK, s.removes(model.Settings{Name: "q"}))
	require.Equal(t, AnswerNumber+3, s.removes(exchange))
	s.declares(topology.Grouping{}, model.Settings{Name: "own"})
	require.Equal(t, AnswerNumber+4, s.removes(model.Settings{Name: "own"}))
	s.passes(time.Minute)
	require.True(t, s.m.AllRoute(4))
}

func TestExclusiveQueueEndsWithItsSession(t *testing.T) {
	for name, end := range map[string]func(*shared, uint32){
		"it leaves":       func(s *shared, session uint32) { s.apply(AppendLeave(nil, session)) },
		"it starts again": func(s *shared, _ uint32) { s.joins(1, 2) },
		"its lease ends":  func(s *shared, _ uint32) { s.passes(time.Minute) },
	} {
		s := newMetadata(t)
		session, ds := s.joins(1, 1), []model.Declaration{model.Settings{Name: "q", Transient: true, Exclusive: true}}
		declare := AppendDeclare(nil, s.now, model.SessionID(session), topology.Limits{}, ds)
		s.apply(declare)
		s.apply(AppendLeave(nil, s.joins(2, 1)))
		s.apply(AppendLead(nil, s.now, Clock{}, time.Minute))
		require.NoError(t, s.m.Topology.Missing(ds), name)
		end(s, session)
		require.Equal(t, AnswerError, s.apply(declare), name)
		require.ErrorIs(t, s.m.Topology.Missing(ds), engine.ErrNotFound, name)
	}
}

func TestQueuesShareRaftGroupsByReplicas(t *testing.T) {
	s := newMetadata(t)
	group := func(q model.Settings, loads ...topology.Load) uint64 {
		require.Equal(t, AnswerOK, s.declares(topology.Grouping{MaxGroups: 2, Replicas: 3, Loads: loads}, q))
		def, _ := s.m.Topology.Queue(q.Name)
		return s.m.Topology.Group(def.ID)
	}
	usual, other := group(model.Settings{Name: "a"}), group(model.Settings{Name: "b", Replicas: 3})
	single := group(model.Settings{Name: "c", Replicas: 1})
	require.NotContains(t, []uint64{usual, other}, single, "a group beyond the limit, since no other has one replica")
	require.Equal(t, single, group(model.Settings{Name: "d", Replicas: 1}, topology.Load{Group: single, Commands: 1000}),
		"however busy it is")
	require.Equal(t, other, group(model.Settings{Name: "e"}, topology.Load{Group: usual, Commands: topology.Stalled},
		topology.Load{Group: other, Commands: 1000}))
	require.Equal(t, []logapi.Need{
		{Group: 2, Queues: 1, Queue: "bourse.parked", Replicas: 3, Default: true}, {Group: usual, Queues: 1, Queue: "a", Default: true},
		{Group: other, Queues: 2, Queue: "b", Replicas: 3, Default: true}, {Group: single, Queues: 2, Queue: "c", Replicas: 1},
	}, s.m.Topology.Needs())

	s.declares(topology.Grouping{MaxGroups: 2, Replicas: 3}, model.Settings{Name: "shards", Shards: 2})
	var shardsOf []uint64
	for _, need := range s.m.Topology.Needs() {
		require.LessOrEqual(t, len(need.ShardsOf), 1)
		shardsOf = append(shardsOf, need.ShardsOf...)
	}
	require.Len(t, shardsOf, 2)
	require.Equal(t, shardsOf[0], shardsOf[1])
}

func TestAnOutlineTellsWhetherAGroupFollows(t *testing.T) {
	c, g := newMetadata(t), newShared(t, NewGroupMachine())
	var before topology.Outline
	for _, change := range []func(){
		func() {
			c.declares(topology.Grouping{MaxGroups: 1}, model.Settings{Name: "a"}, model.Settings{Name: "b"})
		},
		func() { c.removes(model.Settings{Name: "a"}) },
	} {
		change()
		o := c.m.Topology.Plans()[0].Outline()
		require.False(t, g.m.Follows(o) || o.Same(before))
		g.follows(c)
		require.True(t, g.m.Follows(o) && o.Same(c.m.Topology.Plans()[0].Outline()))
		before = o
	}
}

func TestTransferIDsAreEncoded(t *testing.T) {
	transfers := []model.TransferID{model.DeadLetterTransfer(3, 7), model.RunTransfer("daily", 5)}
	encoded := model.AppendTransferIDs(nil, transfers...)
	decoded, err := model.DecodeTransferIDs(encoded)
	require.NoError(t, err)
	require.Equal(t, transfers, decoded)
	_, err = model.DecodeTransferIDs(encoded[:len(encoded)-1])
	require.Error(t, err)
}

func TestLocalQueueIsInNoRaftGroup(t *testing.T) {
	s := newMetadata(t)
	session := s.joins(1, 1)
	ds := []model.Declaration{model.Settings{Name: "local", Transient: true, Exclusive: true}, model.Settings{Name: "durable"}}
	grouping := topology.Grouping{MaxGroups: 3, Local: true}
	require.Equal(t, []byte{3, 0, 0, 2}, grouping.AppendTo(nil), "the format has changed")
	s.apply(grouping.AppendTo(AppendDeclare(nil, s.now, model.SessionID(session), topology.Limits{}, ds)))
	declared := s.m.Topology
	local, _ := declared.Queue("local")
	require.Equal(t, map[uint32][]model.QueueID{session: {local.ID}}, declared.LocalQueues())
	require.Len(t, declared.Plans(), 1)
	require.Len(t, declared.Needs(), 2, "those of the parking queue and of the durable one")
	groups := []byte{2, 4, 3, 1, 3, 128, 128, 128, 128, 128, 128, 128, 128, 64, 1, 2}
	require.Equal(t, groups, declared.AppendGroups(nil), "the format has changed")
	s.survivesDamage()
	s.apply(AppendLeave(nil, session))
	require.Empty(t, s.m.Topology.LocalQueues())
}

// Each node asks for each declaration, so a lookup for each queue would make many declarations quadratic.
func TestNextPlacementLooksUpNoPlannedQueue(t *testing.T) {
	metadata, g := newMetadata(t), newShared(t, NewGroupMachine())
	require.Equal(t, AnswerOK, metadata.declares(topology.Grouping{MaxGroups: 1}, model.Settings{Name: "a"}, model.Settings{Name: "b"}))
	g.follows(metadata)
	plan := metadata.m.Topology.Plans()[0]
	plan.Topology = nil
	require.Nil(t, g.m.NextPlacement(plan))
}
