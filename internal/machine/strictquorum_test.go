package machine

// Goal: the default priority of a quorum queue, and the parking of a message that no client could read, begin with RulesSafeDefaults.
// Method: the same commands under both versions of the rules.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

func TestDefaultPriorityFollowsTheRules(t *testing.T) {
	const none, zero = "\x01\x00\x00", "\x01\x08\x00\x00" // the AMQP properties
	for rules, want := range map[Rules][]uint8{RulesResilience: {0, 0, 0, 3}, RulesSafeDefaults: {4, 4, 0, 3}} {
		s := newSingle(t, model.Settings{Priorities: model.StrictQuorumLevels, Note: `{"type":"quorum","strictPriorities":true}`})
		s.apply(rules.AppendTo(nil, s.now))
		s.attach(1, 10)
		var levels []uint8
		for _, m := range []model.Message{{}, {Properties: []byte(none)}, {Properties: []byte(zero)}, {Priority: 3}} {
			s.publish(m)
			levels = append(levels, s.effects(EffectDeliver)[0].Level)
		}
		require.Equal(t, want, levels, rules)
	}
}

func TestParkingAnOversizedMessageFollowsTheRules(t *testing.T) {
	for rules, parks := range map[Rules]bool{RulesResilience: false, RulesSafeDefaults: true} {
		s := newSingle(t, model.Settings{DeadLetter: model.DeadLetter{Discard: true}})
		s.apply(rules.AppendTo(nil, s.now))
		s.attach(1, 1)
		s.enqueue(0)
		d := s.effects(EffectDeliver)[0]
		reject := model.Settle{Queue: d.Queue, Consumer: d.Consumer, Tag: d.Tag, Slot: d.Slot, Kind: model.SettleReject}
		reject.Note = model.OversizedNote
		s.apply(reject.AppendTo(nil, s.now))
		require.EqualValues(t, 1, s.q.Count.Dead)
		require.Equal(t, parks, s.q.HasDying(), rules)
	}
}
