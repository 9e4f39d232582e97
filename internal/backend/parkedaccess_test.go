package backend

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
)

// onlyParking is a Follower that knows no queue but the parking queue.
type onlyParking struct{ Follower }

func (onlyParking) Topology(context.Context) (*topology.Topology, error) {
	return topology.New(topology.Limits{}), nil
}

// A repair parks messages that have no deaths, and those of an unreadable message are not known.
func TestParkedMessageWithoutDeaths(t *testing.T) {
	for needed, messages := range map[string][]model.Message{
		"payroll":          {{RoutingKey: "payroll"}},
		model.ParkingQueue: {{Exchange: "events", RoutingKey: "mail"}, {}}, // stands for all queues
	} {
		for _, m := range messages {
			with := NewParkedAccess(onlyParking{}, func(queue string) bool { return queue == needed })
			require.NoError(t, with.Check(t.Context(), &m, nil))
			without := NewParkedAccess(onlyParking{}, func(queue string) bool { return queue != needed })
			require.ErrorIs(t, without.Check(t.Context(), &m, nil), ErrDenied)
		}
	}
}

func TestParkedMessageOfADelayedExchange(t *testing.T) {
	deaths := []model.Death{{Queue: route.DelayQueueName("later"), Reason: model.ReasonUnroutable}}
	all := NewParkedAccess(onlyParking{}, func(string) bool { return true })
	require.NoError(t, all.Check(t.Context(), new(model.Message), deaths))
	some := NewParkedAccess(onlyParking{}, route.IsDelayQueue)
	require.ErrorIs(t, some.Check(t.Context(), new(model.Message), deaths), ErrDenied)
}
