package machine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

// backingOff returns a queue with the TTL of a minute, whose only message has begun a backoff of an hour.
func backingOff(t *testing.T, rules Rules) *single {
	s := newSingle(t, model.Settings{TTL: time.Minute, AckDeadline: time.Minute})
	s.apply(rules.AppendTo(nil, s.now))
	s.attach(1, 1)
	s.enqueue(0)
	e := s.effects(EffectDeliver)[0]
	nack := model.Settle{Queue: e.Queue, Consumer: e.Consumer, Tag: e.Tag, Slot: e.Slot, Kind: model.SettleNack, Pause: time.Hour}
	s.apply(nack.AppendTo(nil, s.now))
	return s
}

// A backoff from under old rules ends with its TTL once the rules allow it, and the queue asks for that tick.
func TestABackoffOutlastsItsTTLOnlyUnderEarlierRules(t *testing.T) {
	s := backingOff(t, RulesResilience)
	s.after(2 * time.Minute)
	s.reload()
	require.Zero(t, s.q.Count.Expired)

	s.apply(RulesSafeDefaults.AppendTo(nil, 0))
	s.m.Check()
	require.LessOrEqual(t, s.effects(EffectWake)[0].At, s.now)
	s.after(0)
	require.EqualValues(t, 1, s.q.Count.Expired)
}

func TestABackoffFollowsTheTTLThatAppliesToIt(t *testing.T) {
	for name, c := range map[string]struct {
		ttl        time.Duration
		generation int
		want       time.Duration
	}{
		"shorter":          {ttl: time.Second, want: time.Second},
		"longer":           {ttl: 2 * time.Minute, want: 2 * time.Minute},
		"a new generation": {ttl: time.Second, generation: 1, want: time.Minute},
	} {
		for _, restores := range []bool{false, true} {
			s := backingOff(t, RulesSafeDefaults)
			def := s.q.Def.Settings
			def.TTL = c.ttl
			def.TTLGeneration = c.generation
			require.Equal(t, AnswerOK, s.apply(AppendUpdate(nil, s.now, 0, def)).Answer.Code)
			if restores {
				s.reload()
			}
			s.m.Check()
			s.after(c.want - 1)
			require.Zero(t, s.q.Count.Expired, name)
			s.after(1)
			require.EqualValues(t, 1, s.q.Count.Expired, name)
		}
	}
}
