package machine

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/machine/dedup"
	"github.com/boursemq/bourse/internal/model"
)

// Goal: what walks and scripts do not reach in deduplication: more ids than one step removes, and what it costs. Method: a machine
// driven by a bench of one queue.

// give enqueues a message with an id and returns how many references it took.
func (s *single) give(id string) int {
	cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, s.now), []model.QueueID{s.q.Def.ID})
	return s.apply(model.AppendMessage(cmd, &model.Message{ID: id}, model.MessageID{}, nil)).Kept
}

// More ids expire at once than one step removes. Those that are left count for nothing, and a wake is asked for until they are gone.
func TestDedupExpiresInSteps(t *testing.T) {
	const n = 2*stepLimit + 10
	s := newSingle(t, model.Settings{Dedup: model.Dedup{Window: time.Minute}})
	for i := range n {
		require.Equal(t, 1, s.give(fmt.Sprint(i)))
	}
	require.Zero(t, s.give(fmt.Sprint(n-1)))
	s.now += model.Instant(time.Minute)
	require.Equal(t, 1, s.give(fmt.Sprint(n-1)))
	require.Zero(t, s.give(fmt.Sprint(n-1)))
	require.Less(t, s.q.ids.Len(), n)
	s.m.Check()
	s.now += model.Instant(time.Minute) / 2
	for range 10 {
		s.apply(AppendTick(nil, s.now))
		s.m.Check()
	}
	require.Equal(t, 1, s.q.ids.Len())
	require.Greater(t, s.q.due(), s.now)
}

// Ids that nobody asks for any more go by ticks, a bounded number of them for a window.
func TestDedupForgetsWhileIdle(t *testing.T) {
	s := newSingle(t, model.Settings{Dedup: model.Dedup{Window: time.Hour}})
	for i := range 1000 {
		s.give(fmt.Sprint(i))
		s.now += model.Instant(time.Hour) / 1000
	}
	ticks := 0
	for ; s.q.ids.Len() > 0; ticks++ {
		require.NotZero(t, s.m.woken)
		s.now = max(s.now, s.m.woken)
		s.apply(AppendTick(nil, s.now))
		s.m.Check()
	}
	require.LessOrEqual(t, ticks, 20)
	require.LessOrEqual(t, time.Duration(s.now)-time.Hour, 3*time.Hour)
}

// A view of the state is not changed by what is remembered and forgotten after it.
func TestDedupView(t *testing.T) {
	s := newSingle(t, model.Settings{Dedup: model.Dedup{UntilDone: true, OnDuplicate: model.ReplaceWaiting},
		Inbox: model.InboxMemory{Window: time.Hour}})
	for i := range 1000 {
		s.give(fmt.Sprint(i))
	}
	s.attach(1, 100)
	want, v := s.m.AppendTo(nil), s.m.View()
	for range 3 {
		for _, e := range s.effects(EffectDeliver) {
			key := model.KeyOf([]byte(fmt.Sprint(e.Seq)))
			s.apply(model.Settle{Queue: e.Queue, Consumer: e.Consumer, Tag: e.Tag, Slot: e.Slot, Kind: model.SettleDone, Pause: 0, Note: "",
				Key: key, Result: ""}.AppendTo(nil, s.now))
		}
		s.give("500")
	}
	var got []byte
	require.NoError(t, v.Write(func(piece []byte) error { got = append(got, piece...); return nil }))
	require.True(t, bytes.Equal(want, got))
}

// A queue without deduplication keeps no index and pays nothing, also for messages with ids.
func TestDedupCostsNothingUnused(t *testing.T) {
	s := newSingle(t, model.Settings{})
	for i := range 1000 {
		s.give(fmt.Sprint(i))
	}
	require.Equal(t, dedup.Index{}, s.q.ids)
	require.Equal(t, dedup.Index{}, s.q.inbox)
	cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, s.now), []model.QueueID{s.q.Def.ID})
	with := model.AppendMessage(cmd[:len(cmd):len(cmd)], &model.Message{ID: "a"}, model.MessageID{}, nil)
	without := model.AppendMessage(cmd[:len(cmd):len(cmd)], &model.Message{}, model.MessageID{}, nil)
	cost := func(cmd []byte) float64 { return testing.AllocsPerRun(1000, func() { s.apply(cmd) }) }
	require.LessOrEqual(t, cost(with), cost(without)+0.02) // a block for 128 messages now and then
}

func BenchmarkDedup(b *testing.B) {
	for name, dedup := range map[string]model.Dedup{"off": {}, "window": {Window: time.Hour}, "until done": {UntilDone: true}} {
		b.Run(name, func(b *testing.B) {
			s := newSingle(b, model.Settings{Dedup: dedup})
			cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, s.now), []model.QueueID{s.q.Def.ID})
			id := make([]byte, 0, 16)
			for i := range b.N {
				id = fmt.Appendf(id[:0], "%016d", i)
				s.apply(model.AppendMessage(cmd[:len(cmd):len(cmd)], &model.Message{ID: string(id)}, model.MessageID{}, nil))
			}
		})
	}
}
