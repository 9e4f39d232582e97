package replicaset

// Goal: the expirer, which serves all queues, does not wait for one Raft group. Method: a proxy whose hosts stop replying.

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

const parkingGroup = 3

// parkingStalls is a cluster in which the group of the flows loses its majority at a time.
type parkingStalls struct {
	replica.Mode
	at time.Time
}

func (parkingStalls) Alone() bool                      { return false }
func (parkingStalls) AnyNode() bool                    { return false }
func (parkingStalls) AwaitReady(context.Context) error { return nil }

func (m parkingStalls) Stalled(group uint64) (is, can bool) {
	return group == parkingGroup && time.Now().After(m.at), true
}

// endingHosts replies a number of times that the queue is ending, and then no more.
type endingHosts struct {
	lostHosts
	replies int
	sealed  bool
	until   model.Instant
}

func (h *endingHosts) Ask(ctx context.Context, request []byte) ([]byte, error) {
	if h.replies == 0 {
		return h.lostHosts.Ask(ctx, request)
	}
	h.replies--
	var reply struct {
		Result replica.Lifetime
		Err    error
	}
	reply.Result.Ending = machine.DeleteNoConsumers
	reply.Result.Sealed = h.sealed
	reply.Result.Until = h.until
	return codec.Append(nil, reply), nil
}

func TestTheExpirerDoesNotWaitForOneGroup(t *testing.T) {
	for name, replies := range map[string]int{"the hosts of the queue are lost": 0, "the group of the flows stalls": 1} {
		synctest.Test(t, func(t *testing.T) {
			def := model.QueueDef{ID: 7, Settings: model.Settings{Name: "q"}.WithDefaults()}
			env := &replica.Env{Mode: parkingStalls{at: time.Now().Add(time.Second)}}
			env.Clock = clock.New(nil, nil)
			env.Log = slog.New(slog.DiscardHandler)
			env.Routes.Store(topology.OfQueue(def))
			first := replica.New(env, replica.MetadataNumber, machine.NewGroupMachine)
			first.State.Look(func(m *machine.Machine) { m.SetRules(machine.RulesLatest) })
			proxy := replica.New(env, 2, machine.NewGroupMachine)
			proxy.State.Lock()
			proxy.Log.Open(&endingHosts{replies: replies})
			proxy.State.SwitchRoleLocked()
			proxy.State.Unlock()
			parking := replica.New(env, parkingGroup, machine.NewGroupMachine)
			queues := map[model.QueueID]*replica.Replica{def.ID: proxy, model.ParkingID: parking}
			e := newExpirer(setOf(env, first, queues))
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			e.Ctx = ctx

			e.expire(&def.ID)
			require.NoError(t, ctx.Err(), name)
			<-time.After(2 * deleteBackoff)
			_, idle := e.Progress()
			require.False(t, idle, "%s: the deletion must be retried", name)
		})
	}
}

// acceptingLog answers each proposal at once.
type acceptingLog struct{ logapi.Log }

func (acceptingLog) Propose(p logapi.Proposal) error {
	p.Done(logapi.Answer{}, nil)
	return nil
}

func TestTheExpirerDoesNotWaitToUnsealAStalledQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		def := model.QueueDef{ID: 7, Settings: model.Settings{Name: "q"}.WithDefaults()}
		env := &replica.Env{Mode: parkingStalls{at: time.Now().Add(time.Second)}}
		env.Clock = clock.New(nil, nil)
		env.Routes.Store(topology.OfQueue(def))
		first := replica.New(env, replica.MetadataNumber, machine.NewGroupMachine)
		first.Log.Open(acceptingLog{})
		proxy := replica.New(env, parkingGroup, machine.NewGroupMachine)
		proxy.State.Lock()
		proxy.Log.Open(&endingHosts{replies: 1, sealed: true})
		proxy.State.SwitchRoleLocked()
		proxy.State.Unlock()
		e := newExpirer(setOf(env, first, map[model.QueueID]*replica.Replica{def.ID: proxy}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		e.Ctx = ctx

		require.ErrorIs(t, e.watchSeal(def.ID, uint64(0)), engine.ErrNoQuorum)
		require.NoError(t, ctx.Err())
	})
}

// setOf returns the set of a node with these replicas.
func setOf(env *replica.Env, first *replica.Replica, queues map[model.QueueID]*replica.Replica) *Set {
	rs := &Set{env: env, First: first, SeparateLogs: true}
	for id, r := range queues {
		rs.queues.put(id, r)
	}
	return rs
}
