package cluster

import (
	"context"
	"log/slog"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/replicate"
)

// Goal: after all nodes were down, timers take effect in the order in which they were due, although the queues are in different Raft
// groups with different leaders. Method: the cases of a single process, all in one cluster that crashes and starts with later clocks.
func TestDowntimeKeepsTheOrderOfTimers(t *testing.T) {
	t.Parallel()
	simulateCase(t, "at once", func(t *testing.T) { testOrderAfterDowntime(t, 0) })
	simulateCase(t, "one group replays late", func(t *testing.T) { testOrderAfterDowntime(t, 3*time.Second) })
}

// lateReplay is a node on which one group applies nothing before a time. Until then its broker routes by an incomplete topology.
type lateReplay struct {
	*member
	group uint64
	from  time.Time
}

func (n lateReplay) Open(ctx context.Context, group uint64, m logapi.Machine) (logapi.Log, error) {
	if group == n.group {
		m = lateMachine{Replica: direct.ReplicaOf(m), from: n.from}
	}
	return n.member.Open(ctx, group, m)
}

type lateMachine struct {
	direct.Replica
	from time.Time
}

func (m lateMachine) Apply(bodies logapi.Bodies, entries []logapi.Entry) {
	if wait := time.Until(m.from); wait > 0 {
		<-time.After(wait)
	}
	m.Replica.Apply(bodies, entries)
}

func groupOfQueue(t *testing.T, n *replicate.Node, queue string) uint64 {
	metadata := partsOf(n).groups.Find(1).Machine()
	for _, group := range metadata.Shards() {
		if slices.Contains(metadata.QueuesIn([]uint64{group}), queue) {
			return group
		}
	}
	t.Fatalf("no group has the queue %s", queue)
	return 0
}

// testOrderAfterDowntime delays the replay of the queue at the head of a chain.
func testOrderAfterDowntime(t *testing.T, delay time.Duration) {
	b, ctx, cases := startBrokers(t), ctxOf(t), brokertest.DowntimeCases()
	for i := range cases {
		cases[i].Prepare(ctx, t, b.at(i%3))
	}
	passes(time.Second)
	late := groupOfQueue(t, b.nodes[0], "g1")
	for i := range b.nodes { // its broker takes half a lease to close, so the next start gets a copy of the directory
		t.Cleanup(b.drop(i))
		synctest.Wait()
		b.cfgs[i].Dir = copyOfDir(t, b.cfgs[i].Dir)
	}
	clear(b.nodes)
	require.NoError(t, b.start())
	var log logText
	together(len(b.nodes), func(i int) {
		b.clocks[i] = &steppedClock{start: time.Now()}
		b.clocks[i].by.Store(int64(brokertest.DowntimeLength))
		node := lateReplay{member: b.nodes[i], group: late, from: time.Now().Add(delay)}
		var err error
		b.all[i], err = bourse.NewBroker(ctx, bourse.Options{
			Engine: node, Clock: b.clocks[i], ScheduleWait: bourse.NoWait, Logger: slog.New(slog.NewTextHandler(&log, nil)),
		})
		assert.NoError(t, err)
	})
	check := func(later bool) {
		for _, c := range cases {
			if later != (c.Then != 0) {
				continue
			}
			var have map[string][]string
			var gone []string
			for range 30 {
				have, gone = c.Result(b.at(0))
				if reflect.DeepEqual(c.Want, have) && reflect.DeepEqual(c.Gone, gone) {
					break
				}
				passes(time.Second)
			}
			assert.Equal(t, c.Want, have, c.Name)
			assert.Equal(t, c.Gone, gone, c.Name)
		}
	}
	check(false)
	for range 2 { // each is longer than a TTL in the chains
		for _, clock := range b.clocks {
			clock.skip(150 * time.Second)
		}
		passes(3 * time.Second)
	}
	check(true)
	assert.True(t, log.has(`msg="a queue is deleted with messages in it" queue=b count=2 reason=expired`))
}

// Goal: a message that the last consumer has rejected reaches its dead-letter queue, whichever node leads the queue that goes.
func TestLastConsumerLeavesDeadLetters(t *testing.T) { simulate(t, testLastConsumerLeavesDeadLetters) }

func testLastConsumerLeavesDeadLetters(t *testing.T) {
	b, ctx := startBrokers(t), ctxOf(t)
	q := bourse.Queue{Name: "q", Transient: true, AutoDelete: true, DeadLetter: bourse.DeadLetter{RoutingKey: "dead"}}
	for i := range 3 {
		require.NoError(t, b.at(i).Declare(ctx, q, bourse.Queue{Name: "dead"}))
		brokertest.Send(t, b.at(i), "q", "m")
		s := brokertest.Consume(t, b.at(i), "q", 1)
		require.NoError(t, brokertest.Next(t, s).Reject("no"))
		require.NoError(t, s.Close())
		require.Equal(t, []string{"m"}, brokertest.Drain(t, b.at(i), "dead"))
	}
}
