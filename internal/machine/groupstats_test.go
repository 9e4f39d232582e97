package machine

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: the statistics of message groups are right, and their cost does not grow with the number of groups. Method: TestMachineModel
// compares them with a count in the naive model after each command; the tests here cover ages, ties and the cost.

// groupStats compares the statistics of the message groups with the naive model.
func (w *walker) groupStats(q *Queue, p *plainQueue) {
	w.t.Helper()
	byID := map[string]model.GroupStats{}
	for _, m := range p.messages {
		if m.group == "" {
			continue
		}
		g := byID[m.group]
		g.ID = m.group
		g.Ready += int(bit(m.state == plainReady))
		g.Delayed += int(bit(m.state == plainDelayed))
		g.Unacked += int(bit(m.state == plainDelivered))
		g.Backlog = g.Ready + g.Delayed
		if m.state == plainReady || m.state == plainDelayed && m.deliveries > 0 {
			g.Oldest = max(g.Oldest, time.Duration(w.p.now-m.arrived))
		}
		byID[m.group] = g
	}
	figures := func(g model.GroupStats) model.GroupStats {
		for h := range q.groups.Holds {
			g.Unacked -= int(bit(h.Group == g.ID))
		}
		g.Paused = false
		g.Limits = model.GroupLimits{}
		return g
	}
	var want, got []model.GroupStats
	for id, g := range byID {
		w.same("group", figures(q.GroupStats(id, w.p.now)), g)
		if g.Backlog > 0 {
			want = append(want, g)
		}
	}
	slices.SortFunc(want, model.CompareGroups)
	for _, g := range q.LargestGroups(len(want)+1, w.p.now) {
		got = append(got, figures(g))
	}
	if !slices.Equal(got, want) || q.Groups() != len(want) {
		w.t.Fatalf("%d groups %+v, want %+v", q.Groups(), got, want)
	}
	if len(want) > 0 {
		w.same("largest backlog", q.LargestGroups(1, w.p.now)[0].Backlog, want[0].Backlog)
	}
}

func TestOldestOfAGroup(t *testing.T) {
	s := newSingle(t, model.Settings{AckDeadline: time.Hour})
	pass := func() { s.now += model.Instant(time.Second) }
	s.send(model.Message{GroupID: "g", DeliverAt: s.later()})
	pass()
	require.Equal(t, model.GroupStats{ID: "g", Backlog: 1, Delayed: 1}, s.q.GroupStats("g", s.now), "it is not due")
	s.attach(1, 1)
	s.send(model.Message{GroupID: "g"})
	first := s.effects(EffectDeliver)
	pass()
	s.send(model.Message{GroupID: "g"})
	pass()
	want := model.GroupStats{ID: "g", Backlog: 2, Ready: 1, Delayed: 1, Unacked: 1, Oldest: time.Second}
	require.Equal(t, want, s.q.GroupStats("g", s.now))

	s.settleDeliveries(first, model.SettleNack, time.Minute)
	want = model.GroupStats{ID: "g", Backlog: 3, Ready: 1, Delayed: 2, Oldest: 2 * time.Second}
	require.Equal(t, want, s.q.GroupStats("g", s.now), "the job in a backoff counts")
	require.Equal(t, model.GroupStats{ID: "f"}, s.q.GroupStats("f", s.now))

	m, err := DecodeMachine(s.m.AppendTo(nil), func(logapi.Ref) {})
	require.NoError(t, err)
	require.Equal(t, []model.GroupStats{want}, m.Queues[s.q.Def.ID].LargestGroups(10, s.now))
}

func TestEqualGroupsKeepTheirPlaces(t *testing.T) {
	s := newSingle(t, model.Settings{})
	listed := func() (ids []string) {
		for _, g := range s.q.LargestGroups(3, s.now) {
			ids = append(ids, g.ID)
		}
		return ids
	}
	for _, id := range []string{"z", "x", "y", "b", "a"} {
		s.send(model.Message{GroupID: id})
	}
	require.Equal(t, []string{"x", "y", "z"}, listed(), "groups that came later displace none")
	s.send(model.Message{GroupID: "b"})
	require.Equal(t, []string{"b", "x", "z"}, listed())
}

// withGroups returns a queue with n groups of one message, and ten larger ones.
func withGroups(t testing.TB, n int) *single {
	s := newSingle(t, model.Settings{})
	for i := range n + 55 {
		id := fmt.Sprint("group ", i)
		if i >= n {
			id = fmt.Sprint("large ", i%10)
		}
		s.q.insert(&incoming{Attributes: model.Attributes{Group: []byte(id)}, ref: 1, size: 1}, fromPublish)
	}
	return s
}

func TestLargestGroupsAllocatesOnlyItsResult(t *testing.T) {
	testenv.NotQuick(t)
	sizes := []int{100, 100_000}
	if invariant.Costly {
		sizes[1] = 1000
	}
	for _, n := range sizes {
		s := withGroups(t, n)
		require.Equal(t, n+10, s.q.Groups())
		var largest []model.GroupStats
		require.InDelta(t, 1, testing.AllocsPerRun(10, func() { largest = s.q.LargestGroups(10, s.now) }), 0, "%d groups", n)
		require.Equal(t, []int{6, 5}, []int{largest[0].Backlog, largest[9].Backlog})
	}
}

func TestAQueueWithoutGroupsHasNoBacklogs(t *testing.T) {
	plain := newSingle(t, model.Settings{})
	plain.send(model.Message{DeliverAt: plain.later()})
	require.False(t, plain.q.groups.IsUsed())
}

func BenchmarkLargestGroups(b *testing.B) {
	for _, n := range []int{100, 100_000} {
		b.Run(fmt.Sprintf("groups=%d", n), func(b *testing.B) {
			s := withGroups(b, n)
			b.ReportAllocs()
			for b.Loop() {
				s.q.LargestGroups(10, s.now)
			}
		})
	}
}
