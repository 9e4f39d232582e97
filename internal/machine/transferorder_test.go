package machine

// Goal: dead letters cross Raft groups in the order of their deaths, whoever sends them. Method: commands, on a machine that is restored
// from its snapshot after each of them.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

func newOrderedQueue(t *testing.T, rules Rules, settings model.Settings) *shared {
	s := newShared(t, NewQueueMachine(model.QueueDef{ID: 2, Settings: settings.WithDefaults()}, 1))
	s.apply(rules.AppendTo(nil, 0))
	return s
}

func TestNextTransferOvertakesNone(t *testing.T) {
	s := newOrderedQueue(t, RulesSafeDefaults, model.Settings{Name: "q", MaxBytes: 1000})
	dead := func(seq, seen uint64) model.Receipt {
		return model.Receipt{Source: 9, Transfer: model.DeadLetterTransfer(7, seq), Queue: 2, Seen: seen}
	}
	sends := func(c model.Receipt, after uint64, bytes int, answer uint64, holds int) {
		t.Helper()
		cmd := AppendTransfer(nil, s.now, c)
		if after != 0 {
			cmd = AppendNextTransfer(nil, s.now, c, dead(after, c.Seen))
		}
		cmd = model.AppendMessage(cmd, &model.Message{Body: make([]byte, bytes)}, model.MessageID{Instance: 1, Number: 1}, nil)
		var e model.Envelope
		require.NoError(t, e.Find(cmd))
		require.Len(t, e.Body, bytes)
		found, _ := TransferIn(cmd)
		require.Equal(t, c, found)
		require.Equal(t, answer, s.apply(cmd))
		require.Equal(t, holds, s.m.Order[0].Size())
	}
	sends(dead(2, 10), 1, 1, AnswerStale, 0) // the first was never proposed
	sends(dead(1, 10), 0, 500, AnswerOK, 1)
	sends(dead(2, 10), 1, 500, AnswerFull, 1)
	sends(dead(3, 10), 2, 1, AnswerStale, 1) // it would fit

	s.apply(AppendPurge(nil, s.now, 2))
	sends(dead(3, 10), 2, 1, AnswerStale, 0)
	sends(dead(2, 11), 0, 500, AnswerOK, 1) // from another leader
	sends(dead(3, 10), 2, 1, AnswerOK, 2)
	sends(dead(3, 11), 2, 1, AnswerOK, 2)

	s.apply(AppendForget(nil, s.now, []model.Receipt{dead(1, 12), dead(2, 12)}))
	sends(dead(3, 11), 2, 1, AnswerOK, 2)
	sends(dead(2, 11), 3, 1, AnswerStale, 2)
	sends(dead(4, 11), 3, 1, AnswerStale, 2)
	sends(dead(4, 12), 3, 1, AnswerOK, 3)
}

func TestNewLeaderRepeatsDeathsInOrder(t *testing.T) {
	repeated := func(s *shared) (seqs []uint64) {
		restored, err := DecodeMachine(s.m.AppendTo(nil), func(logapi.Ref) {})
		require.NoError(t, err)
		for _, e := range restored.Lead(nil) {
			if e.Kind == EffectForward {
				seqs = append(seqs, e.Seq)
			}
		}
		return seqs
	}
	// Each message dies after so many seconds.
	dying := func(rules Rules) *shared {
		s := newOrderedQueue(t, rules, model.Settings{Name: "q", DeadLetter: model.DeadLetter{RoutingKey: "dead"}})
		for _, ttl := range []time.Duration{3, 1, 2, 5, 4, 7, 6} {
			cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, s.now), []model.QueueID{2})
			s.apply(model.AppendMessage(cmd, &model.Message{TTL: ttl * time.Second}, model.MessageID{Instance: 1, Number: 1}, nil))
		}
		s.passes(3 * time.Second)
		return s
	}
	require.Equal(t, []uint64{1, 2, 3}, repeated(dying(RulesResilience)), "a4fbc666 could not read the ranks")

	s := dying(RulesSafeDefaults)
	require.Equal(t, []uint64{2, 3, 1}, repeated(s))
	s.apply(AppendForwarded(nil, s.now, 2, 2))
	s.apply(AppendForwarded(nil, s.now, 2, 3))
	s.passes(2 * time.Second)
	require.Equal(t, []uint64{1, 5, 4}, repeated(s))
	s.survivesDamage()

	s.apply(model.Change{Queue: 2, Position: s.m.Order[0].DyingPosition(5), What: model.ChangeCancel}.AppendTo(nil, s.now))
	s.apply(AppendForwarded(nil, s.now, 2, 1))
	s.apply(AppendForwarded(nil, s.now, 2, 4))
	require.False(t, s.m.Order[0].hasRanks())
	s.passes(2 * time.Second)
	require.Equal(t, []uint64{7, 6}, repeated(s))
}
