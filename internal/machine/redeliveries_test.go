package machine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

func TestRedeliveriesAreStateOnlyUnderRulesOutages(t *testing.T) {
	for rules, kept := range map[Rules]uint64{RulesTaggedState: 0, RulesOutages: 2} {
		def := model.QueueDef{ID: 5, Settings: model.Settings{Name: "q", AckDeadline: time.Minute}.WithDefaults()}
		s := sharedUnder(t, NewQueueMachine(def, 1), rules)
		consumer := model.ConsumerID(model.NodeSessionBit|1)<<32 | 1
		s.apply(Attach{Queue: 5, Consumer: consumer, Prefetch: 1}.AppendTo(nil, s.now))
		cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, s.now), []model.QueueID{5})
		s.apply(model.AppendMessage(cmd, &model.Message{}, model.MessageID{}, nil))
		for tag := range uint64(2) {
			s.apply(model.Settle{Queue: 5, Consumer: consumer, Tag: tag + 1, Kind: model.SettleRelease}.AppendTo(nil, s.now))
		}
		q := s.m.Order[0]
		require.Equal(t, []uint64{3, 2}, []uint64{q.Count.Delivered, q.Redelivered()})

		restored, err := DecodeMachine(s.m.AppendTo(nil), func(logapi.Ref) {})
		require.NoError(t, err)
		require.Equal(t, kept, restored.Order[0].Redelivered())

		s.m.SetRules(RulesOutages)
		require.Equal(t, kept, q.Redelivered(), "the replicas begin with the same count")
	}
}
