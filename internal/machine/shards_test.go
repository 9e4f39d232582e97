package machine

// Goal: Repair finds the shard of a message whose queue id is uncertain.

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// After a gap in the log the ids in commands may mean other queues. A message then finds its shard by its key.
func TestShardsAfterAGap(t *testing.T) {
	s := NewSalvager()
	s.BeginGap()
	s.Apply(1, 1, Reconcile{}.AppendTo(nil, 1, 0, topology.Limits{}, []model.Declaration{model.Settings{Name: "q", Shards: 4}}), nil)
	for i := range 20 {
		m := model.Message{RoutingKey: "q", ID: fmt.Sprint(i), GroupID: "key"}
		cmd := model.AppendMessage(model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, 1), []model.QueueID{9}), &m,
			model.MessageID{}, nil)
		s.Apply(uint64(2+i), logapi.Ref(2+i), cmd, nil)
	}
	home, err := s.M.Topology.RouteMessage(&model.Message{RoutingKey: "q", GroupID: "key"})
	require.NoError(t, err)
	require.Equal(t, 20, s.M.Queues[home[0]].Size())
	again, err := DecodeMachine(s.M.AppendTo(nil), func(logapi.Ref) {})
	require.NoError(t, err)
	again.Check()
}
