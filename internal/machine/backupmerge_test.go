package machine

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: groups merge into a valid machine of a single process, and seals hold. Method: a metadata group and its groups, without logs.

type testCluster struct {
	*testing.T
	metadata *Machine
	groups   []*Machine
	ref      logapi.Ref
}

const clusterTime = model.MinPlausibleTime + model.Instant(time.Hour)

// newTestCluster declares ds. The time of the groups leads that of the metadata group by ahead.
func newTestCluster(t *testing.T, ahead model.Instant, ds ...model.Declaration) *testCluster {
	c := &testCluster{T: t, metadata: NewMachine(RoleMetadata, topology.New(topology.Limits{}))}
	c.apply(c.metadata, AppendLead(nil, clusterTime, Clock{}, time.Minute))
	c.apply(c.metadata, topology.Grouping{MaxGroups: 8}.AppendTo(AppendDeclare(nil, clusterTime, 1, topology.Limits{}, ds)))
	for _, p := range c.metadata.Topology.Plans() {
		g := NewGroupMachine()
		g.SetRules(RulesLatest)
		c.apply(g, AppendLead(nil, clusterTime, Clock{Ahead: ahead, Offset: -ahead}, time.Minute))
		c.apply(g, g.NextPlacement(p).AppendTo(nil, clusterTime))
		c.groups = append(c.groups, g)
	}
	return c
}

func (c *testCluster) apply(m *Machine, cmd []byte) uint64 {
	c.ref++
	res, _ := m.Apply(c.ref, cmd, nil)
	m.Check()
	return res.Answer.Code
}

func publishTo(id model.QueueID, m model.Message, stamp *model.Stamp) []byte {
	return model.AppendMessage(model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, clusterTime), []model.QueueID{id}), &m,
		model.MessageID{Stamp: stamp}, nil)
}

func attachTo(id model.QueueID) []byte {
	return Attach{Queue: id, Consumer: (model.NodeSessionBit|1)<<32 | 1, Prefetch: 1}.AppendTo(nil, clusterTime)
}

// The result does not depend on the clocks of the groups.
func TestMerge(t *testing.T) {
	var states [][]byte
	for _, ahead := range []model.Instant{0, model.Instant(100 * time.Hour)} {
		c := newTestCluster(t, ahead,
			model.Settings{Name: "a", MaxRetries: 5, Dedup: model.Dedup{Window: time.Hour}, Status: model.StatusMemory{Window: time.Hour}},
			model.Settings{Name: "b", Expires: time.Hour},
			model.Schedule{Name: "s", Every: time.Hour, Message: model.Message{RoutingKey: "b"}})
		a, b, later := c.groups[0], c.groups[1], time.Unix(0, int64(clusterTime)).Add(time.Hour)
		c.apply(a, attachTo(2))
		c.apply(a, publishTo(2, model.Message{ID: "dies"}, nil))
		c.apply(a, model.Settle{Queue: 2, Consumer: (model.NodeSessionBit|1)<<32 | 1, Tag: 1, Kind: model.SettleReject}.AppendTo(nil,
			clusterTime))
		for i, m := range []model.Message{{ID: "unacked"}, {ID: "ready"}, {ID: "grouped", GroupID: "g"},
			{ID: "delayed", DeliverAt: later}} {
			c.apply(a, publishTo(2, m, &model.Stamp{Sender: 1, Seq: uint64(i)}))
		}
		transfer := model.AppendMessage(AppendTransfer(nil, clusterTime,
			model.Receipt{Source: 3, Transfer: model.DeadLetterTransfer(2, 1), Queue: 3, Seen: 7}),
			&model.Message{}, model.MessageID{}, nil)
		c.apply(b, transfer)
		receipt, _ := TransferIn(transfer)
		for source, index := range b.Seen {
			require.Equal(t, [2]uint64{receipt.Source, 7}, [2]uint64{source, index})
		}
		require.Equal(t, []bool{true, false}, []bool{a.OnlyAdds(publishTo(2, model.Message{}, nil)), a.OnlyAdds(attachTo(2))})
		c.apply(c.metadata, AppendUpdate(nil, clusterTime, 1, model.Settings{Name: "b", Expires: 2 * time.Hour})) // b lags

		x, err := Merge(c.metadata, c.groups)
		require.NoError(t, err)
		require.Equal(t, []Transit{{receipt.Transfer, []model.QueueID{3}}}, x.Transits)
		require.Equal(t, []model.QueueID{model.ParkingID}, x.Empty)
		_, _, runs := x.Running(receipt.Transfer)
		_, replays := x.Replaying(receipt.Transfer)
		e, dies := x.Dying(receipt.Transfer)
		require.Equal(t, []bool{false, false, true}, []bool{runs, replays, dies})
		def := x.Queues[2].Def
		for key, want := range map[string]model.QueueID{"": model.ParkingID, "b": 3, "missing": model.ParkingID} {
			def.DeadLetter.RoutingKey = key
			targets, deaths, why := RouteDead(x.Topology, def, &e, x.Offset, &model.Message{}, nil)
			require.Equal(t, []model.QueueID{want}, targets)
			require.Equal(t, key == "missing", why == model.ReasonUnroutable && len(deaths) == 2)
		}
		var refs, kept []logapi.Ref
		for _, q := range x.Order {
			q.Refs(func(ref logapi.Ref) { refs = append(refs, ref+100) })
		}
		moved := x.RelocatedView(func(_ model.QueueID, ref logapi.Ref) logapi.Ref { return ref + 100 })
		m, err := DecodeMachine(moved.AppendTo(nil), func(ref logapi.Ref) { kept = append(kept, ref) })
		require.NoError(t, err)
		m.Check()
		require.Equal(t, refs, kept)
		require.Len(t, refs, 6)
		require.Greater(t, slices.Min(refs), logapi.Ref(100))
		require.Equal(t, 2*time.Hour, m.Queues[3].Def.Expires)
		require.True(t, m.senders.Has(2, model.Stamp{Sender: 1, Seq: 3}))
		states = append(states, m.AppendTo(nil))
	}
	require.Equal(t, states[0], states[1])
}

func TestMergeWithLaggingMetadata(t *testing.T) {
	c := newTestCluster(t, 0, model.Settings{Name: "a", Shards: 2})
	const messages = 2000 // so that some are packed
	for i := range logapi.Ref(messages) {
		c.groups[1].Apply(1+i, publishTo(3, model.Message{}, nil), nil)
	}
	x, err := Merge(newTestCluster(t, 0).metadata, c.groups[1:])
	require.NoError(t, err)
	moved := x.RelocatedView(func(_ model.QueueID, ref logapi.Ref) logapi.Ref { return 1000 * ref })
	want := logapi.Ref(0)
	m, err := DecodeMachine(moved.AppendTo(nil), func(ref logapi.Ref) { want += 1000; require.Equal(t, want, ref) })
	require.NoError(t, err)
	require.Equal(t, []model.QueueID{3}, x.Undeclared)
	require.Len(t, m.Topology.QueuesOf("a"), 2)
	require.Equal(t, messages, m.Queues[3].Size())
}

func TestSeal(t *testing.T) {
	ds := []model.Declaration{model.Settings{Name: "a"}}
	c := newTestCluster(t, 0, ds...)
	g, both := c.groups[0], model.OnlyEmpty|model.OnlyUnused
	remove := func(seals []topology.Seal) uint64 {
		return c.apply(c.metadata, AppendRemove(AppendRemoveSealed(nil, clusterTime, seals), clusterTime, 1, both, ds))
	}
	first := c.metadata.Topology.Seals(ds, true)
	require.Equal(t, AnswerOK, c.apply(g, AppendSeal(nil, clusterTime, both, first)))
	g, err := DecodeMachine(g.AppendTo(nil), nil)
	require.NoError(t, err)
	c.apply(g, AppendLead(nil, clusterTime, Clock{}, time.Minute))
	require.Equal(t, AnswerLater, c.apply(g, attachTo(2)))
	transfer := model.AppendMessage(AppendTransfer(nil, clusterTime,
		model.Receipt{Source: 9, Transfer: model.DeadLetterTransfer(8, 1), Queue: 2, Seen: 1}),
		&model.Message{}, model.MessageID{}, nil)
	enter := model.AppendMessage(model.AppendTargets(AppendBlockedEnqueue(nil, clusterTime, 1, true), []model.QueueID{2}), &model.Message{},
		model.MessageID{}, nil)
	publish := publishTo(2, model.Message{}, nil)
	atomic := model.AppendTransaction(model.AppendHeader(nil, model.CmdTransaction, clusterTime), nil, nil,
		[][]byte{publish[model.CommandHeader:]})
	for _, cmd := range [][]byte{publish, transfer, enter, atomic} {
		require.Equal(t, AnswerFull, c.apply(g, cmd))
		require.Equal(t, model.CommandKind(cmd[0]) != model.CmdTransfer, g.OnlyAdds(cmd))
	}

	c.apply(c.metadata, AppendUnseal(nil, clusterTime, first))
	require.Equal(t, AnswerStale, remove(first))
	c.apply(g, AppendQueueUpdate(nil, clusterTime, g.Order[0].Def, 1))
	require.Equal(t, AnswerStale, c.apply(g, AppendSeal(nil, clusterTime, both, first)))
	require.Equal(t, AnswerFull, c.apply(g, publish), "it must not overtake the publish that waits")
	require.Equal(t, AnswerOK, c.apply(g, enter))
	second := c.metadata.Topology.Seals(ds, true)
	require.Equal(t, AnswerError, c.apply(g, AppendSeal(nil, clusterTime, model.OnlyEmpty, second)))
	require.Equal(t, AnswerOK, remove(second))
	require.True(t, c.metadata.Topology.Deleted(2))
}
