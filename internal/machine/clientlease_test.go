package machine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: what the tests of package remote do not reach of clients' leases: claims that come late or twice, restarts in a row, epochs, and
// the format. Method: a machine with one queue, which is replaced by its snapshot.

var testLease = model.ClientLease{Key: model.ClientKey{1}, Length: 10 * time.Second}

// newLeased returns a machine whose consumer 1 has a lease and n deliveries.
func newLeased(t *testing.T, def model.Settings, n int) *single {
	s := newSingle(t, def)
	s.apply(AttachLeased{Attach: Attach{Queue: s.q.Def.ID, Consumer: s.consumer(1), Prefetch: int32(n)}, ClientLease: testLease}.
		AppendTo(nil, s.now))
	for range n {
		s.enqueue(0)
	}
	return s
}

func (s *single) claim(n int, generation, last uint64, tags ...uint64) (code uint64, states []model.TagState) {
	c := Claim{Queue: s.q.Def.ID, Consumer: s.consumer(n), ClientLease: testLease, Generation: generation, LastTag: last, Tags: tags}
	answer := s.apply(c.AppendTo(nil, s.now)).Answer
	s.reload()
	_, states = DecodeClaimed(answer.Data)
	return answer.Code, states
}

func (s *single) restartAfter(d time.Duration) {
	s.now += model.Instant(d)
	s.apply(AppendOpen(nil, s.now, true))
	s.reload()
}

func TestAClaimFencesEarlierServersAndClaims(t *testing.T) {
	s := newLeased(t, model.Settings{}, 4)
	s.apply(AckUpTo{s.q.Def.ID, s.consumer(1), 1}.AppendTo(nil, s.now))
	for n := range 2 { // the answer to the first is lost
		_, states := s.claim(2+n, uint64(5+n), 6, 1, 2, 3, 6)
		require.Equal(t, []model.TagState{model.TagSettled, model.TagHeld, model.TagHeld, model.TagUndone}, states)
	}
	code, _ := s.claim(4, 6, 6)
	require.Equal(t, AnswerStale, code)
	s.apply(Detach{s.q.Def.ID, s.consumer(1), true}.AppendTo(nil, s.now))
	s.apply(Leave{s.q.Def.ID, s.consumer(2), true}.AppendTo(nil, s.now))
	require.Equal(t, []int{1, 2, 0}, []int{s.q.Stats().Ready, s.q.UnackedOf(s.consumer(3)), int(s.q.Count.Failed)})
	require.EqualValues(t, 7, s.lookahead(3, 3, 0)[0].Tag)
}

func TestAClaimDoesNotMistakeAForgottenTimeoutForAnAck(t *testing.T) {
	s := newLeased(t, model.Settings{AckDeadline: time.Second}, ledger.MaxWithdrawals+1)
	s.lookahead(1, 0, 0)
	s.now += model.Instant(time.Second)
	s.apply(AppendTick(nil, s.now))
	_, states := s.claim(2, 1, 2, 1, 2)
	require.Equal(t, []model.TagState{model.TagUnknown, model.TagTimedOut}, states)
}

func TestOnFailureWaitsForAHandlerAcrossAClaim(t *testing.T) {
	w, q := newStepWorld(t, model.Settings{})
	attach := Attach{Queue: q[0], Consumer: model.ConsumerID(w.groups[0].m.session)<<32 | 1, Prefetch: 9}
	w.at(q[0], AttachLeased{Attach: attach, ClientLease: testLease}.AppendTo(nil, w.now))
	w.begin(model.FlowSettings{OnFailure: true}, q, model.StepOnFailure, "a")
	running := w.held[0]
	w.held = nil
	w.at(model.ParkingID, AppendFlowCancel(nil, w.now, "f"))

	claim := Claim{
		Queue: q[0], Consumer: attach.Consumer + 1, ClientLease: testLease, Generation: 1, Prefetch: 9,
		LastTag: running.Tag, Tags: []uint64{running.Tag},
	}
	require.Equal(t, AnswerOK, w.at(q[0], claim.AppendTo(nil, w.now)).Code)
	w.check()
	require.Empty(t, w.ackAll(""), "the handler is still running")

	running.Consumer = claim.Consumer
	w.settle(running, model.SettleAck, "charged")
	require.Equal(t, []string{"f/OnFailure"}, w.ackAll(""))
	step := w.steps("f", model.StepQuery{})["a"]
	require.Equal(t, model.StepDone, step.State)
	require.Equal(t, "charged", step.Text)
}

func TestAutoExtendGetsADeadlineThatCoversItsLease(t *testing.T) {
	s := newSingle(t, model.Settings{AckDeadline: time.Second})
	lease := testLease
	lease.AutoExtend = true
	s.apply(AttachLeased{Attach: Attach{Queue: s.q.Def.ID, Consumer: s.consumer(1), Prefetch: 1}, ClientLease: lease}.AppendTo(nil, s.now))
	s.claim(2, 1, 0)
	s.enqueue(0)
	require.Equal(t, 15*time.Second, time.Duration(s.lookahead(2, 1, 0)[0].At-s.now))
}

func TestRestartsDoNotKeepAnUnclaimedConsumerForEver(t *testing.T) {
	s := newLeased(t, model.Settings{AckDeadline: time.Second}, 1)
	for range 1 + ledger.MaxRenewals + 1 {
		s.restartAfter(6 * time.Second)
		require.Equal(t, 1, s.q.Stats().Unacked)
	}
	s.restartAfter(6 * time.Second)
	require.Equal(t, []int{1, 1}, []int{s.q.Stats().Ready, int(s.q.Count.Failed)})
	require.False(t, s.m.hasSectionFrom(firstDurableSection), "the section is gone")
}

func TestOnlyAnElectionRenewsTheLeaseOfAClient(t *testing.T) {
	for _, c := range []struct {
		rules   Rules
		lease   time.Duration
		renewed bool
	}{
		{RulesSafeDefaults, time.Minute, true},
		{RulesSafeDefaults, NoRenewal, false},
		{RulesResilience, NoRenewal, true}, // as on the replicas of an older release
	} {
		s := newLeased(t, model.Settings{AckDeadline: time.Hour}, 1)
		s.m.SetRules(c.rules)
		s.restartAfter(0)
		s.now += model.Instant(testLease.Length / 2)
		s.apply(AppendLead(nil, s.now, Clock{}, c.lease))
		s.after(testLease.Length / 2)
		require.Equal(t, c.renewed, s.q.Stats().Unacked == 1, "%+v", c)
	}
}

func TestAPowerCutRepeatsNoEpochThatALeaseHasEnded(t *testing.T) {
	s := newLeased(t, model.Settings{SingleActiveConsumer: true}, 1)
	var epochs []uint64
	for range 2 {
		s.restartAfter(time.Second)
		s.attach(2, 1)
		durable := restored(t, s.m)
		s.apply(AppendTick(nil, s.now+model.Instant(testLease.Length)))
		epochs = append(epochs, s.q.EpochOf(s.consumer(2)))
		s.m = durable
	}
	require.NotZero(t, epochs[0])
	require.Greater(t, epochs[1], epochs[0])
}

func TestASplitEndsLeases(t *testing.T) {
	s := newLeased(t, model.Settings{}, 1)
	for _, p := range s.m.Split(s.now, topology.Grouping{MaxGroups: 1}) {
		for _, q := range p.Machine.Order {
			require.Empty(t, q.consumers.All())
		}
	}
}

// leasedCommand makes a command of a client's lease, for FuzzMachine.
func (p *interpreter) leasedCommand() []byte {
	lease := model.ClientLease{Key: model.ClientKey{byte(p.byte() % 3)}, Length: time.Duration(1+p.byte()%4) * time.Second}
	lease.AutoExtend = lease.Key[0] == 1
	switch c := p.unacked(); p.byte() % 4 {
	case 0:
		return Leave{c.Queue, c.Consumer, p.byte()%2 == 0}.AppendTo(nil, p.now)
	case 1:
		return Claim{
			Queue: c.Queue, Consumer: p.consumer(), ClientLease: lease, Generation: uint64(p.ref), Prefetch: int32(p.byte() % 8),
			LastTag: c.Tag + 2, Tags: []uint64{c.Tag, c.Tag + 2},
		}.AppendTo(nil, p.now)
	}
	attach := Attach{Queue: p.queue(), Consumer: p.consumer(), Prefetch: int32(p.byte() % 8)}
	return AttachLeased{Attach: attach, ClientLease: lease}.AppendTo(nil, p.now)
}
