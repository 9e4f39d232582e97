// Package crossing crosses every feature of a message and of a queue with every detour that a message can take.
//
// It has one oracle: a message that took a detour equals one that was simply published, apart from what the detour is for. Both are
// observed through the public API, so the oracle knows nothing of how a queue counts or stores them.
//
// A Detour leads single messages into their queue, for example through a dead-letter queue. A Move takes the whole broker elsewhere, for
// example through a backup. Run combines one of each. All of it needs a testing/synctest bubble.
package crossing

import (
	"context"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// Move takes the data of b to another broker, and returns that.
type Move func(b *bourse.Broker) *bourse.Broker

// Run sends all messages to all queues on each of the detours, and compares them with those that an undisturbed broker has got directly.
// midway happens while the messages are on their way, and atEnd when they have arrived.
func Run(t *testing.T, b *bourse.Broker, detours []Detour, midway, atEnd Move) {
	w := &world{T: t, ctx: t.Context(), b: b, start: time.Now()}
	want := w.undisturbed()
	var trips []*trip
	for _, d := range detours {
		trips = append(trips, w.begin(d)...)
	}
	w.makeRecords()
	records := w.records()
	w.move(midway)
	for _, x := range trips {
		x.detour.arrive(x)
	}
	w.move(atEnd)
	assert.Equal(t, records, w.records())
	for i, x := range trips {
		direct, got := want[i%len(queues)], x.observe()
		for _, a := range slices.Sorted(maps.Keys(direct)) {
			if !slices.Contains(x.detour.changes, a) {
				assert.Equal(t, direct[a], got[a], "%s: %s", x.queue.Name, a)
			}
		}
	}
}

// world is a broker under test.
type world struct {
	*testing.T
	ctx   context.Context
	b     *bourse.Broker
	start time.Time
}

// undisturbed returns, for each queue, what is seen of messages that take no detour.
func (w *world) undisturbed() (all []observed) {
	b, err := bourse.NewBroker(w.ctx, bourse.Options{InMemory: true})
	require.NoError(w, err)
	defer func() { require.NoError(w, b.Close()) }()
	plain := &world{T: w.T, ctx: w.ctx, b: b, start: w.start}
	for _, x := range plain.begin(Detour{Name: "direct"}) {
		publishAll(x)
		all = append(all, x.observe())
	}
	return all
}

// begin declares the queues for a detour, and sends their messages on their way.
func (w *world) begin(d Detour) (trips []*trip) {
	for _, q := range queues {
		q.Name = d.Name + "." + q.Name
		q.DeadLetter = bourse.DeadLetter{RoutingKey: q.Name + ".other"}
		x := &trip{world: w, detour: d, queue: q, other: q.DeadLetter.RoutingKey}
		other := bourse.Queue{Name: x.other}
		if d.declare != nil {
			d.declare(&q, &other)
		}
		x.ok(w.b.Declare(w.ctx, other, q))
		if d.leave != nil {
			d.leave(x)
		}
		trips = append(trips, x)
	}
	return trips
}

func (w *world) move(m Move) {
	settle()
	w.b = m(w.b)
	settle()
}

// settle lets dead letters and the events of flows reach their queues. The time is virtual.
func settle() { time.Sleep(time.Second) }

// trip is one detour into one queue.
type trip struct {
	*world
	detour Detour
	queue  bourse.Queue // its name is also the ID of the trip's flow
	other  string       // its dead-letter queue, which also gets the first step of that flow
}

func (x *trip) ok(err error) {
	x.Helper()
	require.NoError(x, err, x.queue.Name)
}

func (x *trip) get(queue string) *bourse.Delivery {
	x.Helper()
	d, err := x.b.Get(x.ctx, queue)
	x.ok(err)
	return d
}

func (x *trip) find(id string) bourse.Locator {
	x.Helper()
	m, err := inspect.Find(x.ctx, x.b, x.queue.Name, id)
	x.ok(err)
	return m.Locator
}
