package machine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

// A drop may arrive after its node is back, so it must spare the consumers that the node has attached since.
func TestOnlyADropRemovesTheConsumersThatItNames(t *testing.T) {
	const session = model.NodeSessionBit | 1
	def := model.QueueDef{ID: 5, Settings: model.Settings{Name: "q"}.WithDefaults()}
	s := sharedUnder(t, NewQueueMachine(def, 1), RulesResilience)
	ids := []model.ConsumerID{session<<32 | 1, session<<32 | 2, session<<32 | 3}
	s.apply(Attach{Queue: 5, Consumer: ids[0], Prefetch: 1}.AppendTo(nil, s.now))
	cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, s.now), []model.QueueID{5})
	s.apply(model.AppendMessage(cmd, &model.Message{}, model.MessageID{}, nil))
	for _, id := range ids[1:] {
		s.apply(Attach{Queue: 5, Consumer: id, Prefetch: 1}.AppendTo(nil, s.now))
	}

	for _, step := range []CutOffStep{CutOffDemand, CutOffRelease, CutOffDrop} {
		require.Equal(t, ids, s.m.ConsumersOf(session))
		c := CutOff{Step: step, Group: 3, Consumers: ids[:2]}
		cmd := c.AppendTo(nil, s.now)
		s.apply(cmd)
		decoded, _ := CutOffIn(cmd)
		require.Equal(t, c, decoded)
		require.Equal(t, step == CutOffDrop, CarriesTime(cmd))
	}

	require.Equal(t, ids[2:], s.m.ConsumersOf(session))
	unacked, _ := s.m.Order[0].UnackedAfter(ids[2], 0, nil)
	require.Len(t, unacked, 1)
	require.Equal(t, []uint32{2, 0}, []uint32{unacked[0].Deliveries, unacked[0].Failures})
}
