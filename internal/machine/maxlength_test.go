package machine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

func TestOnlyCommandsThatAskExceedAQueueWithBlock(t *testing.T) {
	for name, c := range map[string]struct {
		rules    Rules
		overflow model.Overflow
		want     uint64
	}{
		"Block":         {RulesSafeDefaults, model.Block, AnswerOK},
		"earlier rules": {RulesResilience, model.Block, AnswerFull},
		"RejectPublish": {RulesSafeDefaults, model.RejectPublish, AnswerFull},
	} {
		s := newSingle(t, model.Settings{MaxMessages: 1, Overflow: c.overflow, AckDeadline: time.Minute})
		s.apply(c.rules.AppendTo(nil, s.now))
		own := []model.QueueID{s.q.Def.ID}
		message := model.AppendMessage(model.AppendTargets(nil, own), &model.Message{}, model.MessageID{}, nil)
		retry := func(head []byte) uint64 { return s.apply(append(head, message...)).Answer.Code }
		transact := func(exceeded ...model.QueueID) uint64 {
			cmd := model.AppendTransaction(model.AppendHeader(nil, model.CmdTransaction, s.now), nil, nil, [][]byte{message})
			return s.apply(model.AppendExceeded(cmd, exceeded)).Answer.Code
		}
		for range 3 { // the last two get the turns 0 and 1
			s.enqueue(0)
		}
		require.Equal(t, c.want, retry(AppendExceedingEnqueue(nil, s.now, 1, true)), name)
		require.Zero(t, s.q.blocked.over, "%s: turn 0 still waits", name)
		require.Equal(t, c.want, transact(own...), name)
		require.Equal(t, AnswerFull, retry(AppendBlockedEnqueue(nil, s.now, 0, true)), name)
		require.Equal(t, AnswerFull, transact(), name)
		require.Equal(t, AnswerFull, transact(own[0]+1), name)
		s.reload()
		s.m.Check()

		s.apply(AppendPurge(nil, s.now, s.q.Def.ID))
		require.Equal(t, AnswerOK, retry(AppendExceedingEnqueue(nil, s.now, 1, true)), name)
		require.Equal(t, s.q.blocked.given, s.q.blocked.over, "%s: with room it ends its turn", name)
	}
}
