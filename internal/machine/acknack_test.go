package machine

import (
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
