package cluster

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// Goal: no single command iterates over all messages of a long queue on any replica. Method: an extra machine applies the log of the queue
// and nothing else. It counts the messages that were visited inside commands.

// mirror is a node that also applies the commands of group 3 to a machine of the test.
type mirror struct {
	*member
	mu sync.Mutex
	m  *machine.Machine
}

type mirrored struct {
	direct.Replica
	to *mirror
}

func (e *mirror) Open(ctx context.Context, groupID uint64, m logapi.Machine) (logapi.Log, error) {
	if groupID == 3 {
		m = mirrored{direct.ReplicaOf(m), e}
	}
	return e.member.Open(ctx, groupID, m)
}

func (m mirrored) Apply(bodies logapi.Bodies, entries []logapi.Entry) {
	m.Replica.Apply(bodies, entries)
	m.to.mu.Lock()
	defer m.to.mu.Unlock()
	for _, e := range entries {
		m.to.m.Apply(e.Ref, e.Cmd, nil)
	}
}

func TestLongQueueIsPreparedEverywhere(t *testing.T) { simulate(t, testLongQueueIsPreparedEverywhere) }

func testLongQueueIsPreparedEverywhere(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	b, ctx := &brokers{cluster: newCluster(t), all: make([]*bourse.Broker, 3)}, ctxOf(t)
	must(b.start())
	defer b.closeAll(t)
	seen := &mirror{member: b.nodes[2], m: machine.NewGroupMachine()}
	start := time.Now()
	var clocks []*bourse.TestClock
	for i, e := range []bourse.Engine{b.nodes[0], b.nodes[1], seen} {
		clocks = append(clocks, bourse.NewTestClock(start))
		var err error
		b.all[i], err = bourse.NewBroker(ctx, bourse.Options{Engine: e, Clock: clocks[i]})
		must(err)
	}
	leader := uint64(1)
	expect := func(what string, done func(*machine.Machine) bool) {
		t.Helper()
		until(t, what, func() bool {
			b.moveLeadersTo(leader, 3)
			seen.mu.Lock()
			defer seen.mu.Unlock()
			if len(seen.m.Order) == 0 {
				return false
			}
			if n := seen.m.Order[0].Unprepared(); n > 0 {
				t.Fatalf("%s: commands went over %d messages", what, n)
			}
			return done(seen.m)
		})
	}
	must(b.at(1).Declare(ctx, bourse.Queue{Name: "q", Priorities: 4}))
	ms := make([]bourse.Message, 6000)
	for i := range ms {
		ms[i] = bourse.Message{RoutingKey: "q", Priority: uint8(i % 4)}
	}
	must(b.at(1).PublishBatch(ctx, ms))
	for i := range ms {
		ms[i].DeliverAt = start.Add(24 * time.Hour)
	}
	must(b.at(1).PublishBatch(ctx, ms[:3000]))

	must(b.at(1).Update(ctx, bourse.Queue{Name: "q", Priorities: 2, TTL: time.Hour}))
	expect("the update", func(m *machine.Machine) bool { return m.Order[0].Def.Priorities == 2 })

	until(t, "all nodes have all messages", func() bool {
		return !slices.ContainsFunc(b.all, func(b *bourse.Broker) bool { s, _ := inspect.QueueStats(t, b, "q"); return s.Delayed < 3000 })
	})
	for _, clock := range clocks {
		clock.Set(start.Add(-time.Hour))
	}
	expect("the correction", func(m *machine.Machine) bool { return time.Duration(m.Offset) < -30*time.Minute })

	clocks[0].Set(start.Add(-2 * time.Hour))
	clocks[1].Set(start.Add(-2 * time.Hour))
	leader = 2
	expect("the correction under the next leader", func(m *machine.Machine) bool { return time.Duration(m.Offset) < -90*time.Minute })
}
