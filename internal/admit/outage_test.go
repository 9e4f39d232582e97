package admit

// Goal: in an outage, and only then, short queues take publishes up to the allowance.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

func publishTo(t *testing.T, g *Gate, bytes int64, targets ...model.QueueID) error {
	err := g.Await(t.Context(), Request{Bytes: bytes, Targets: targets, FailFast: true})
	if err == nil {
		g.AddUsage(model.MemoryUsage{Messages: 16, Count: 1})
		g.Release(bytes)
	}
	return err
}

func TestTheAllowanceIsBounded(t *testing.T) {
	const mail, other = 1, 2
	g := new(Gate)
	g.Init(10, MinMemory, MinMemory, never)
	g.AddUsage(model.MemoryUsage{Messages: MinMemory, Count: 100_000})
	g.Reclassify(mail, model.BacklogShort, model.BacklogLong)
	require.ErrorIs(t, publishTo(t, g, 0, other), backend.ErrMemoryFull, "nothing has failed")
	g.Reclassify(mail, model.BacklogLong, model.BacklogFailing)
	require.ErrorIs(t, publishTo(t, g, 0, other, mail), backend.ErrMemoryFull)
	require.ErrorIs(t, publishTo(t, g, MinMemory/allowanceShare, other), backend.ErrMemoryFull)
	for range MinMemory / allowanceShare / allowanceMessageBytes {
		g.AddUsage(model.MemoryUsage{Messages: 3000}) // more jobs fail
		require.NoError(t, publishTo(t, g, 0, other))
	}
	require.ErrorIs(t, publishTo(t, g, 0, other), backend.ErrMemoryFull)
	g.AddUsage(model.MemoryUsage{Messages: -32, Count: -2})
	require.NoError(t, publishTo(t, g, 0, other))
	g.Reclassify(mail, model.BacklogFailing, model.BacklogShort)
	require.ErrorIs(t, publishTo(t, g, 0, other), backend.ErrMemoryFull, "the outage is over")
	require.Zero(t, g.InFlight())
	require.Empty(t, g.long.backlogs)
}

func TestShortQueuesShareTheAllowanceWithTheirBodies(t *testing.T) {
	const mail, fitting = 1, 4
	const bodyBytes = MinMemory/allowanceShare/fitting - allowanceMessageBytes
	g := new(Gate)
	g.Init(10, MinMemory, MinMemory, never)
	g.AddTransient(MinMemory)
	g.Reclassify(mail, model.BacklogShort, model.BacklogFailing)
	for i := range model.QueueID(fitting) {
		require.NoError(t, g.Await(t.Context(), Request{Bytes: bodyBytes, Targets: []model.QueueID{mail + 1 + i}, FailFast: true}))
	}
	const other = mail + 1 + fitting
	require.ErrorIs(t, publishTo(t, g, 0, other), backend.ErrMemoryFull, "unconfirmed publishes count")
	for range fitting {
		g.AddUsage(model.MemoryUsage{Count: 1})
		g.AddTransient(bodyBytes)
		g.Release(bodyBytes)
	}
	require.ErrorIs(t, publishTo(t, g, 0, other), backend.ErrMemoryFull, "bodies in memory count")
	g.AddUsage(model.MemoryUsage{Count: -1})
	g.AddTransient(-bodyBytes)
	require.ErrorIs(t, publishTo(t, g, bodyBytes+1, other), backend.ErrMemoryFull)
	require.NoError(t, publishTo(t, g, bodyBytes, other))
	require.Zero(t, g.InFlight())
}

func TestAnOutageBlocksNoOtherBrokerOfAPool(t *testing.T) {
	var failing, other Gate
	pool := NewPool(MinMemory)
	for _, g := range []*Gate{&failing, &other} {
		g.Init(10, MinMemory, MinMemory, never)
		pool.Join(g)
	}
	failing.AddTransient(MinMemory)
	other.AddTransient(1)
	require.ErrorIs(t, publishTo(t, &other, 0, 1), backend.ErrMemoryFull)
	failing.Reclassify(1, model.BacklogShort, model.BacklogFailing)
	require.NoError(t, publishTo(t, &other, 0, 1))
}
