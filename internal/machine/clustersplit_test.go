package machine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: the pieces of a machine hold all its messages and stamps, under their new refs. Method: the snapshot of each piece is decoded and
// checked. Package replicate compares whole brokers.

func TestSplit(t *testing.T) {
	s := newStampedQueues()
	ds := []model.Declaration{
		model.Settings{Name: "left", AtomicSet: "pair", Priorities: 3}, model.Settings{Name: "fatal", MaxRetries: model.NoRetry},
		model.Settings{Name: "right", AtomicSet: "pair"}, model.Settings{Name: "reply", Transient: true},
	}
	require.Equal(t, AnswerOK, s.apply(AppendDeclare(nil, s.now, 0, topology.Limits{}, ds)).Answer.Code)
	id := func(name string) model.QueueID { def, _ := s.m.Topology.Queue(name); return def.ID }
	want := map[model.QueueID][]logapi.Ref{}
	publish := func(m model.Message, targets ...model.QueueID) {
		s.apply(model.AppendMessage(model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, s.now), targets), &m, model.MessageID{},
			nil))
		for _, target := range targets {
			want[target] = append(want[target], s.ref+1000)
		}
	}
	for i := range 2000 { // enough to be packed
		publish(model.Message{Priority: uint8(i % 2)}, id("left"), id("right"))
	}
	publish(model.Message{GroupID: "g", TTL: time.Hour}, id("left"), model.ParkingID)
	publish(model.Message{DeliverAt: time.Unix(3600, 0)}, id("right"))
	publish(model.Message{}, id("fatal"))
	s.apply(Attach{Queue: id("fatal"), Consumer: 1, Prefetch: 1}.AppendTo(nil, s.now)) // Split makes its delivery die
	stamp := model.Stamp{Sender: 7, Seq: 1}
	s.publish(stamp, false, id("open"))
	want[id("open")] = []logapi.Ref{s.ref + 1000}
	ids := map[string]model.QueueID{"left": id("left"), "right": id("right"), "fatal": id("fatal"), "open": id("open")}

	pieces := s.m.Split(s.now+1, topology.Grouping{MaxGroups: 3})
	require.Len(t, pieces, 5)
	got, homes := map[model.QueueID][]logapi.Ref{}, map[model.QueueID]*Machine{}
	for _, p := range pieces {
		var snapshot []byte
		require.NoError(t, p.View(func(ref logapi.Ref) logapi.Ref { return ref + 1000 }).Write(func(piece []byte) error {
			snapshot = append(snapshot, piece...)
			return nil
		}))
		kept := map[logapi.Ref]bool{}
		m, err := DecodeMachine(snapshot, func(ref logapi.Ref) { kept[ref-1000] = true })
		require.NoError(t, err)
		m.Check()
		require.Equal(t, engine.Features()[:RulesLatest+1], m.Features())
		require.Len(t, p.Refs(), len(kept))
		for _, ref := range p.Refs() {
			require.True(t, kept[ref])
		}
		for _, q := range m.Order {
			homes[q.Def.ID] = m
			if refs := (Piece{Machine: &Machine{Order: []*Queue{q}}}).Refs(); len(refs) > 0 {
				got[q.Def.ID] = refs
			}
		}
	}
	require.Equal(t, want, got)
	require.Same(t, homes[ids["left"]], homes[ids["right"]])
	require.Equal(t, 1, btree.Len(homes[ids["fatal"]].Queues[ids["fatal"]].dying))
	require.True(t, homes[ids["open"]].senders.Has(ids["open"], stamp))
	metadata := pieces[0].Machine.Topology
	_, transient := metadata.Queue("reply")
	require.False(t, transient)
	for i, plan := range metadata.Plans() {
		require.Nil(t, pieces[2+i].Machine.NextPlacement(plan))
	}
}
