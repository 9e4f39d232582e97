package machine

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

// Goal: a release undoes a delivery only with the note Unsent, and only under the rules that know it. Method: one message is released and
// delivered again.

func TestUnsentReleaseUndoesTheDelivery(t *testing.T) {
	for _, c := range []struct {
		rules      Rules
		note       string
		deliveries uint32
	}{{RulesAMQPParity, model.Unsent, 1}, {RulesAMQPParity, "", 2}, {RulesSessions, model.Unsent, 2}} {
		s := newSingle(t, model.Settings{AckDeadline: time.Minute})
		s.m.SetRules(c.rules)
		s.attach(1, 1)
		s.enqueue(0)
		s.settleEach(s.effects(EffectDeliver), model.Settle{Kind: model.SettleRelease, Pause: model.NotStarted, Note: c.note})
		require.Equal(t, c.deliveries, s.effects(EffectDeliver)[0].Deliveries)
		s.m.Check()
	}
}

// Under old rules the release of an interrupted job is like any other, and leaves the layout of the snapshot alone.
func TestInterruptionIsRecordedOnlyIfAllReplicasDo(t *testing.T) {
	for _, c := range []struct {
		shared   bool
		rules    Rules
		failure  string
		attempts int
	}{
		{false, RulesAlone, model.WorkerStopped, 1}, {true, RulesOutages, model.WorkerStopped, 1},
		{true, RulesTaggedState, model.WorkerStopped, 0}, {false, RulesAlone, "a long error of an earlier release", 0},
	} {
		s := newSingle(t, model.Settings{AckDeadline: time.Minute, History: model.History{Window: time.Hour}})
		s.m.SetRules(c.rules)
		s.attach(1, 1)
		s.enqueue(0)
		s.m.Shared = c.shared
		s.settleEach(s.effects(EffectDeliver), model.Settle{Kind: model.SettleRelease, Failure: c.failure})
		attempts := s.q.records.AttemptsOf(1)
		require.Len(t, slices.Collect(attempts.All), c.attempts, "%+v", c)
		require.Zero(t, s.effects(EffectDeliver)[0].Failures)
		for a := range attempts.All {
			require.LessOrEqual(t, a.End, model.AttemptCancelled)
		}
	}
}
