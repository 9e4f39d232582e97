package machine

import (
	"bytes"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: consumers belong to the session of their node: they outlast leaders, and go when that session ends, each message counted as what
// happened says. Method: a metadata group and a queue, command by command; after each of them a snapshot says the same.

// shared is a machine to which all nodes propose.
type shared struct {
	t   *testing.T
	m   *Machine
	now model.Instant
	out []Effect
}

func (s *shared) apply(cmd []byte) uint64 {
	s.t.Helper()
	var res Applied
	res, s.out = s.m.Apply(1, cmd, s.out[:0])
	s.m.Check()
	b := s.m.AppendTo(nil)
	again, err := DecodeMachine(b, func(logapi.Ref) {})
	require.NoError(s.t, err)
	again.Check()
	require.True(s.t, bytes.Equal(b, again.AppendTo(nil)))
	return res.Answer.Code
}

func newShared(t *testing.T, m *Machine) *shared {
	s := &shared{t: t, m: m, now: model.Instant(time.Hour)}
	require.Equal(t, AnswerNumber+1, s.apply(AppendLead(nil, s.now, Clock{}, time.Minute)))
	return s
}

func (s *shared) joins(node, start uint64) uint32 {
	s.t.Helper()
	code := s.apply(AppendJoin(nil, node, start, time.Minute))
	require.Greater(s.t, code, AnswerNumber)
	return uint32(code - AnswerNumber)
}

func (s *shared) passes(d time.Duration) {
	s.now += model.Instant(d)
	s.apply(AppendTick(nil, s.now))
}

func TestNodesAndTheirLeases(t *testing.T) {
	s := newShared(t, NewMachine(RoleMetadata, topology.New(topology.Limits{})))
	a, b := s.joins(7, 1), s.joins(3, 2)
	require.Equal(t, a, s.joins(7, 1), "a repeat")
	s.passes(time.Second)
	s.joins(7, 1)
	require.Equal(t, s.now+model.Instant(time.Minute), s.m.members.all[1].until, "a repeat renews the lease")
	require.NotEqual(t, a, b)
	require.True(t, model.ConsumerID(a).OfNode() == false && (model.ConsumerID(a)<<32).OfNode())

	// A node that starts again ends what it was before, at once.
	again := s.joins(7, 5)
	require.Equal(t, []bool{true, false, false}, []bool{s.m.SessionEnded(a), s.m.SessionEnded(b), s.m.SessionEnded(again)})
	require.False(t, s.m.SessionEnded(again+1), "a session of which this replica has not heard yet")
	require.Equal(t, AnswerStale, s.apply(AppendRenewLease(nil, a, time.Minute)))

	// One of them renews its lease.
	s.passes(50 * time.Second)
	require.Equal(t, AnswerOK, s.apply(AppendRenewLease(nil, b, time.Minute)))
	s.passes(20 * time.Second)
	require.Equal(t, []EffectKind{EffectMembers}, kinds(s.out))
	require.Equal(t, []bool{true, false}, []bool{s.m.SessionEnded(again), s.m.SessionEnded(b)})

	// While nobody led, nobody could renew. The next leader gives everybody a whole lease.
	s.now += model.Instant(time.Hour)
	s.apply(AppendLead(nil, s.now, Clock{}, time.Minute))
	s.passes(59 * time.Second)
	require.False(t, s.m.SessionEnded(b))
	require.Equal(t, AnswerOK, s.apply(AppendLeave(nil, b)))
	require.True(t, s.m.SessionEnded(b))
	require.Equal(t, AnswerStale, s.apply(AppendLeave(nil, b)))
	require.Empty(t, s.m.members.all)
}

func kinds(all []Effect) (kinds []EffectKind) {
	for _, e := range withoutWakeEffects(all) {
		kinds = append(kinds, e.Kind)
	}
	return kinds
}

func TestNodesMost(t *testing.T) {
	s := newShared(t, NewMachine(RoleMetadata, topology.New(topology.Limits{})))
	for node := range uint64(model.MaxNodes) {
		s.joins(node+1, 1)
	}
	require.Equal(t, AnswerTooMany, s.apply(AppendJoin(nil, model.MaxNodes+1, 1, time.Minute)))
	s.joins(1, 2)
}

func TestConsumersOfNodes(t *testing.T) {
	def := model.QueueDef{ID: 5, Settings: model.Settings{Name: "q", MaxRetries: 1}.WithDefaults()}
	s := newShared(t, NewQueueMachine(def, 1))
	q := s.m.Order[0]
	const one, other = model.NodeSessionBit | 1, model.NodeSessionBit | 2
	id := func(session uint32, n int) model.ConsumerID {
		return model.ConsumerID(session)<<32 | model.ConsumerID(n)
	}
	attach := func(id model.ConsumerID) uint64 {
		return s.apply(Attach{Queue: 5, Consumer: id, Prefetch: 2}.AppendTo(nil, s.now))
	}
	require.Equal(t, AnswerOK, attach(id(one, 1)))
	require.Equal(t, AnswerOK, attach(id(one, 2)))
	require.Equal(t, AnswerStale, attach(id(9, 1)), "a session that no open began")
	for range 4 {
		cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, s.now), []model.QueueID{5})
		require.Equal(t, AnswerOK, s.apply(model.AppendMessage(cmd, &model.Message{}, model.MessageID{}, nil)))
	}
	require.Equal(t, 4, q.ledger.Len())
	held := func(id model.ConsumerID, after uint64) (tags []uint64) {
		all, attached := q.UnackedAfter(id, after, nil)
		require.True(t, attached)
		for _, e := range all {
			require.Equal(t, []any{EffectDeliver, id}, []any{e.Kind, e.Consumer})
			tags = append(tags, e.Tag)
		}
		return tags
	}
	require.Equal(t, []uint64{1, 2}, held(id(one, 1), 0))
	require.Equal(t, []uint64{2}, held(id(one, 2), 1))

	// Leaders come and go, by the new rules and by the old ones.
	s.apply(AppendLead(nil, s.now, Clock{}, 0))
	s.apply(AppendOpen(nil, s.now, true))
	require.Equal(t, 4, q.ledger.Len())
	require.Equal(t, []uint32{one}, s.m.Sessions(nil))

	// The node is lost, and its messages go to the other one, with a failure each. All are back before one is delivered again.
	require.Equal(t, AnswerOK, attach(id(other, 1)))
	s.apply(AppendDropSession(nil, s.now, one, true))
	require.Equal(t, []uint32{other}, s.m.Sessions(nil))
	require.Equal(t, []uint64{1, 2}, held(id(other, 1), 0))
	require.EqualValues(t, 4, q.Count.Failed)
	_, attached := q.UnackedAfter(id(one, 1), 0, nil)
	require.False(t, attached)

	// The other one leaves by itself: no failure.
	s.apply(AppendDropSession(nil, s.now, other, false))
	require.Equal(t, 4, q.ready.Len())
	require.EqualValues(t, 4, q.Count.Failed)

	// It was lost twice with two of them: these are dead.
	attach(id(one, 3))
	s.apply(AppendDropSession(nil, s.now, one, true))
	require.Equal(t, []int{2, 2}, []int{q.ready.Len(), btree.Len(q.dying)})
	s.apply(AppendDropSession(nil, s.now, 1, true))
	require.Equal(t, 2, q.ready.Len(), "no session of a node")
}

// The commands of a shared machine carry the time of the cluster, and only a leader sets the wall clock.
func TestLeadSetsTheClock(t *testing.T) {
	s := newShared(t, NewMachine(RoleMetadata, topology.New(topology.Limits{})))
	c := Clock{Ahead: model.Instant(time.Minute), Offset: -model.Instant(time.Second)}
	s.apply(AppendLead(nil, s.now, c, 0))
	require.Equal(t, c, s.m.Clock)
	require.Equal(t, s.now+model.Instant(time.Minute), s.m.Now)
	s.joins(1, 1)
	require.Equal(t, s.now+model.Instant(time.Minute), s.m.Now, "a node that does not know the time yet does not move it")
}

func TestNodeCommandsThatDoNotDecode(t *testing.T) {
	s := newShared(t, NewMachine(RoleMetadata, topology.New(topology.Limits{})))
	for _, cmd := range [][]byte{
		AppendLead(nil, s.now, Clock{}, 0), AppendJoin(nil, 1, 1, 0), AppendRenewLease(nil, 1, 0), AppendLeave(nil, 1),
		AppendDropSession(nil, s.now, 1, true), AppendPreparePurge(nil, s.now, 1), AppendPrepareWall(nil, s.now, 1),
		AppendPrepareUpdate(nil, s.now, model.QueueDef{ID: 1, Settings: model.Settings{Name: "q"}}),
	} {
		require.Panics(t, func() { s.apply(cmd[:len(cmd)-1]) }, "kind %d cut short", cmd[0])
		require.Panics(t, func() { s.apply(append(cmd[:len(cmd):len(cmd)], 0)) }, "kind %d with more behind it", cmd[0])
		require.NotPanics(t, func() { s.apply(cmd) })
	}
	require.Panics(t, func() { s.apply(AppendJoin(nil, 1, 1, -1)) })
	require.Panics(t, func() { s.apply(append(model.AppendHeader(nil, model.CmdMember, 0), 3)) })
	require.Panics(t, func() { s.apply(append(model.AppendHeader(nil, model.CmdPrepare, 0), 3)) })
}

// The active consumer outlasts leaders too, and goes with its node.
func TestActiveConsumerOfNode(t *testing.T) {
	def := model.QueueDef{ID: 5, Settings: model.Settings{Name: "q", SingleActiveConsumer: true}.WithDefaults()}
	s := newShared(t, NewQueueMachine(def, 1))
	q := s.m.Order[0]
	ids := []model.ConsumerID{(model.NodeSessionBit|1)<<32 | 1, (model.NodeSessionBit|2)<<32 | 1}
	for _, id := range ids {
		require.Equal(t, AnswerOK, s.apply(Attach{Queue: 5, Consumer: id, Prefetch: 1}.AppendTo(nil, s.now)))
	}
	first := q.EpochOf(ids[0])
	require.NotZero(t, first)
	require.Zero(t, q.EpochOf(ids[1]))
	s.apply(AppendLead(nil, s.now, Clock{}, 0))
	require.Equal(t, first, q.EpochOf(ids[0]))
	s.apply(AppendDropSession(nil, s.now, model.NodeSessionBit|1, true))
	require.Zero(t, q.EpochOf(ids[0]))
	require.Greater(t, q.EpochOf(ids[1]), first)
}

func TestNodesThatKnowTheTime(t *testing.T) {
	m := NewMachine(RoleMetadata, topology.New(topology.Limits{}))
	for i, c := range []struct {
		cmd   []byte
		knows bool
	}{
		{AppendLead(nil, 100, Clock{}, time.Second), true},
		{AppendJoin(nil, 1, 7, time.Second), false},
		{AppendRejoin(nil, 2, 7, time.Second), true},
		{AppendRenewLease(nil, model.NodeSessionBit|1, time.Second), true},
		{AppendJoin(nil, 3, 7, time.Second), false},
	} {
		require.Equal(t, c.knows, KnowsTime(c.cmd), "command %d", i)
		m.Apply(1, c.cmd, nil)
		require.Equal(t, model.Instant(100), m.Now)
	}
	require.Equal(t, []uint32{model.NodeSessionBit | 2}, m.SessionsExcept(1))
}

func TestTimeReportChangesNothing(t *testing.T) {
	s := newShared(t, NewMachine(RoleMetadata, topology.New(topology.Limits{})))
	s.apply(AppendJoin(nil, 1, 7, time.Second))
	before := s.m.AppendTo(nil)
	for _, now := range []model.Instant{0, model.Instant(time.Hour), model.MinPlausibleTime + 1, model.MaxWallTime} {
		cmd := AppendTimeReport(nil, now)
		got, ok := ReportedTime(cmd)
		require.True(t, ok)
		require.Equal(t, now, got)
		require.Equal(t, AnswerStale, s.apply(cmd))
		require.Equal(t, before, s.m.AppendTo(nil))
	}
	for _, cmd := range [][]byte{AppendRenewLease(nil, model.NodeSessionBit|1, time.Second), AppendRejoin(nil, 1, 7, time.Second),
		AppendLeave(nil, 1)} {
		_, ok := ReportedTime(cmd)
		require.False(t, ok)
		require.False(t, CarriesTime(cmd))
	}
}

// The log alone prepares a replica. One that drops its preparation comes to the same state, with the work in one piece.
func TestReplicasPrepareByTheLog(t *testing.T) {
	for work := range works {
		s := newSingle(t, model.Settings{Name: "q", Priorities: 4})
		s.m.step = 8
		for range 50 {
			s.publish(model.Message{})
			s.attach(1, 1)
			slot := s.q.ledger.NextDeadline()
			c := model.Settle{Queue: s.q.Def.ID, Consumer: s.consumer(1), Tag: s.q.ledger.At(slot).Tag(), Slot: slot,
				Kind: model.SettleReject}
			s.apply(c.AppendTo(nil, s.now))
			s.publish(model.Message{Priority: 3, DeliverAt: time.Unix(0, int64(s.now)).Add(time.Hour)})
		}
		require.True(t, s.m.WallIsLong())
		other, err := DecodeMachine(s.m.AppendTo(nil), func(logapi.Ref) {})
		require.NoError(t, err)
		other.step = s.m.step
		def, by := s.q.Def, model.Instant(time.Minute)
		def.Priorities = 2
		step := [][]byte{AppendPrepareUpdate(nil, s.now, def), AppendPreparePurge(nil, s.now, def.ID), AppendPrepareWall(nil, s.now, by)}
		for !s.m.StepsDone(work, def.ID) {
			s.apply(step[work])
			other.Apply(s.ref, step[work], nil)
			require.Less(t, int(s.m.Steps.Count), s.m.MaxSteps())
		}
		require.Equal(t, s.m.Steps, other.Steps)
		other.UnprepareAll()
		cmd := [][]byte{
			AppendUpdate(nil, s.now, 0, def.Settings), AppendPurge(nil, s.now, def.ID),
			AppendWallTickSince(nil, s.now, by, s.m.Steps.Since),
		}[work]
		s.apply(cmd)
		other.Apply(s.ref, cmd, nil)
		require.Zero(t, s.q.Unprepared(), "work %d", work)
		require.GreaterOrEqual(t, other.Order[1].Unprepared(), 50, "work %d", work)
		require.Equal(t, other.AppendTo(nil), s.m.AppendTo(nil))
	}
}

func TestOneCommandRenewsAllLeasesButSome(t *testing.T) {
	s := newShared(t, NewMachine(RoleMetadata, topology.New(topology.Limits{})))
	a, b, silent := s.joins(1, 1), s.joins(2, 1), s.joins(3, 1)
	s.passes(50 * time.Second)
	require.Equal(t, AnswerOK, s.apply(AppendRenewAll(nil, time.Minute, []uint32{silent})))
	s.passes(20 * time.Second)
	require.Equal(t, []uint32{a, b}, s.m.AllSessions())
}
