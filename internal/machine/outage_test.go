package machine

// Goal: under RulesOutages the time without a quorum ends no lease and no delivery, in whatever order the waiting commands arrive. Earlier
// rules replay as they ran.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

func sharedUnder(t *testing.T, m *Machine, rules Rules) *shared {
	s := newShared(t, m)
	s.apply(rules.AppendTo(nil, 0))
	return s
}

func TestLeasesMoveWithAnOutage(t *testing.T) {
	for rules, survives := range map[Rules]bool{RulesTaggedState: false, RulesOutages: true} {
		s := sharedUnder(t, NewMachine(RoleMetadata, topology.New(topology.Limits{})), rules)
		session := s.joins(1, 1)
		s.passes(time.Hour)
		require.Equal(t, survives, !s.m.SessionEnded(session))
		require.Equal(t, survives, s.m.OutageEnded() == s.now)
		for range time.Minute / time.Duration(OutageGap) {
			s.passes(time.Hour)
		}
		require.True(t, s.m.SessionEnded(session), "slow ticks end the lease of a dead node too")
	}
}

func TestOnlyARenewalShowsThatANodeIsAlive(t *testing.T) {
	s := sharedUnder(t, NewMachine(RoleMetadata, topology.New(topology.Limits{})), RulesOutages)
	session := s.joins(1, 1)
	s.passes(time.Hour)
	require.True(t, s.m.RenewedSince(session, s.m.Now), "a node that starts in an outage joins before the time jumps")
	s.passes(time.Second)
	require.False(t, s.m.RenewedSince(session, s.m.Now))
	require.True(t, s.m.RenewedSince(session, 0))
	s.passes(time.Hour)
	require.False(t, s.m.RenewedSince(session, 0), "an outage moves the lease, but does not renew it")
	s.apply(AppendRenewLease(nil, session, time.Minute))
	require.True(t, s.m.RenewedSince(session, s.m.Now))
	s.joins(1, 2)
	require.False(t, s.m.RenewedSince(session, 0))
}

func TestALossPutsTheOtherSessionsInDoubt(t *testing.T) {
	s := sharedUnder(t, NewMachine(RoleMetadata, topology.New(topology.Limits{})), RulesOutages)
	other, leaving := s.joins(1, 1), s.joins(2, 1)
	s.joins(3, 1)
	s.apply(AppendLeave(nil, leaving))
	require.Empty(t, s.m.SessionsInDoubt())

	s.joins(3, 2)
	require.Equal(t, []uint32{other}, s.m.SessionsInDoubt(), "after a restart")
	require.False(t, s.m.RenewedSince(other, 0))
	s.apply(AppendRenewLease(nil, other, time.Hour))
	require.Empty(t, s.m.SessionsInDoubt())

	for len(s.m.AllSessions()) > 1 {
		s.passes(time.Second)
	}
	require.Equal(t, []uint32{other}, s.m.SessionsInDoubt(), "after the end of a lease")
}

func TestSessionsThatLeftAreRemembered(t *testing.T) {
	for rules, remembers := range map[Rules]bool{RulesTaggedState: false, RulesOutages: true} {
		s := sharedUnder(t, NewMachine(RoleMetadata, topology.New(topology.Limits{})), rules)
		crashed, left := s.joins(1, 1), s.joins(1, 2)
		require.Equal(t, []uint32{0, left}, []uint32{s.m.SessionOfStart(1, 1), s.m.SessionOfStart(1, 2)})
		s.apply(AppendLeave(nil, left))
		restored, err := DecodeMachine(s.m.AppendTo(nil), func(logapi.Ref) {})
		require.NoError(t, err)
		require.Equal(t, []bool{false, remembers}, []bool{restored.SessionLeft(crashed), restored.SessionLeft(left)})
		for range maxLeftSessions {
			s.apply(AppendLeave(nil, s.joins(1, 3)))
		}
		require.False(t, s.m.SessionLeft(left))
	}
}

func TestOnlyTheLeaderEndsDeliveriesOfNodes(t *testing.T) {
	const deadline = model.Instant(time.Minute)
	deliver := func(rules Rules) (*shared, *Queue) {
		def := model.QueueDef{ID: 5, Settings: model.Settings{Name: "q", AckDeadline: time.Minute}.WithDefaults()}
		s := sharedUnder(t, NewQueueMachine(def, 1), rules)
		s.apply(Attach{Queue: 5, Consumer: model.ConsumerID(model.NodeSessionBit|1)<<32 | 1, Prefetch: 1}.AppendTo(nil, s.now))
		cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, s.now), []model.QueueID{5})
		s.apply(model.AppendMessage(cmd, &model.Message{}, model.MessageID{}, nil))
		return s, s.m.Order[0]
	}
	s, q := deliver(RulesTaggedState)
	s.passes(time.Hour)
	require.Equal(t, uint64(1), q.Count.TimedOut)
	require.False(t, s.m.ChecksDeadlines())

	s, q = deliver(RulesOutages)
	require.True(t, s.m.ChecksDeadlines())
	delivered := s.now
	s.passes(time.Hour)
	require.Equal(t, []Effect{{Kind: EffectWake, At: delivered + deadline}}, s.out, "the leader is asked again")
	s.apply(AppendDeadlines(nil, delivered+deadline-1, 0)) // it has waited through the outage
	s.apply(AppendDeadlines(nil, s.now, time.Second))
	s.apply(AppendDeadlines(nil, s.now+model.Instant(time.Second)-1, 0))
	require.Zero(t, q.Count.TimedOut)
	s.apply(AppendDeadlines(nil, s.now+model.Instant(time.Second), 0))
	require.Equal(t, uint64(1), q.Count.TimedOut)
}

func TestWhichCommandsOnlyEndDeliveries(t *testing.T) {
	settle := func(kind model.SettleKind) []byte { return model.Settle{Kind: kind}.AppendTo(nil, 1) }
	for name, c := range map[string]struct {
		command       []byte
		ends, decides bool
	}{
		"ack":          {settle(model.SettleAck), true, true},
		"ack up to":    {AckUpTo{}.AppendTo(nil, 1), true, true},
		"release":      {settle(model.SettleRelease), true, false},
		"detach":       {Detach{}.AppendTo(nil, 1), true, false},
		"leave":        {Leave{}.AppendTo(nil, 1), true, false},
		"drop session": {AppendDropSession(nil, 1, 1, false), true, false},
		"extend":       {settle(model.SettleExtend), false, false},
		"deadlines":    {AppendDeadlines(nil, 1, 0), false, false},
	} {
		ends, decides := EndsDeliveries(c.command)
		require.Equal(t, []bool{c.ends, c.decides}, []bool{ends, decides}, name)
	}
}
