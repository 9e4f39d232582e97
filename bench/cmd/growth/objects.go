package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"time"

	"github.com/boursemq/bourse"
)

var ctx = context.Background()

// fixture is a broker that is filled with objects of one kind. Its queue "work" holds only what that kind puts there.
type fixture struct {
	*bourse.Broker
	n     int // the number of objects
	added int // the number of objects ever added, from which they get their names
	ready []*bourse.Subscription
}

// objectKind is a kind of object that a broker can have many of, such as messages or bindings.
type objectKind struct {
	name    string
	count   int     // the number of objects at the first step
	allowed float64 // the factor by which an operation may slow down over all steps; 0: the constant allowed
	queue   bourse.Queue
	setup   []bourse.Declaration
	fill    func(s *fixture, n int) error       // adds n objects
	operate func(s *fixture) (n int, err error) // runs n operations
	restore func(s *fixture) error              // restores what operate has removed; it is not timed
}

func newFixture(opts bourse.Options, t *objectKind, n int) (*fixture, error) {
	opts.InMemory = opts.Dir == ""
	opts.Logger = slog.New(slog.DiscardHandler)
	b, err := bourse.NewBroker(ctx, opts)
	if err != nil {
		return nil, err
	}
	s := &fixture{Broker: b}
	t.queue.Name = "work"
	if err := b.Declare(ctx, append([]bourse.Declaration{t.queue}, t.setup...)...); err != nil {
		return nil, err
	}
	if n == 0 {
		return s, nil
	}
	return s, t.fill(s, n)
}

// atOnce is how many messages are published together.
const atOnce = 1000

// publish publishes n messages, which message builds from a number. By default they go to "work".
func publish(s *fixture, n int, message func(i int) bourse.Message) error {
	batch := make([]bourse.Message, 0, atOnce)
	for i := range n {
		s.added++
		m := message(s.added)
		if m.Exchange == "" && m.RoutingKey == "" {
			m.RoutingKey = "work"
		}
		batch = append(batch, m)
		if len(batch) == atOnce || i == n-1 {
			if err := s.PublishBatch(ctx, batch); err != nil {
				return err
			}
			batch = batch[:0]
		}
	}
	s.n += n
	return nil
}

// backlogOf returns a fill function that gives "work" a backlog.
func backlogOf(message func(i int) bourse.Message) func(s *fixture, n int) error {
	return func(s *fixture, n int) error { return publish(s, n, message) }
}

// cycles is how many operations are timed together.
const cycles = 200

// cycle returns an operation that publishes a message, gets the next one and acks it.
func cycle(message func(i int) bourse.Message) func(s *fixture) (int, error) {
	return repeated(func(s *fixture) error {
		s.added++
		m := message(s.added)
		if m.Exchange == "" {
			m.RoutingKey = "work"
		}
		if err := s.Publish(ctx, m); err != nil {
			return err
		}
		d, err := s.Get(ctx, "work")
		if err != nil {
			return err
		}
		return d.Ack()
	})
}

// repeated returns a function that calls operation cycles times.
func repeated(operation func(s *fixture) error) func(s *fixture) (int, error) {
	return func(s *fixture) (int, error) {
		for range cycles {
			if err := operation(s); err != nil {
				return 0, err
			}
		}
		return cycles, nil
	}
}

func plain(int) bourse.Message { return bourse.Message{} }

func nothing(*fixture) error { return nil }

// declare returns a fill function that declares objects, in batches.
func declare(one func(i int) []bourse.Declaration) func(s *fixture, n int) error {
	return func(s *fixture, n int) error {
		var ds []bourse.Declaration
		for i := range n {
			s.added++
			ds = append(ds, one(s.added)...)
			if len(ds) >= atOnce || i == n-1 {
				if err := s.Declare(ctx, ds...); err != nil {
					return err
				}
				ds = ds[:0]
			}
		}
		s.n += n
		return nil
	}
}

func name(i int) string { return fmt.Sprintf("thing-%07d", i) }

// emptied returns an operation of one call that removes all messages. refilled restores them between the rounds.
func emptied(call func(s *fixture) error) func(s *fixture) (int, error) {
	return func(s *fixture) (int, error) { return 1, call(s) }
}

func refilled(s *fixture) error {
	n := s.n
	s.n = 0
	if err := s.Declare(ctx, bourse.Queue{Name: "work"}); err != nil {
		return err
	}
	defer runtime.GC() // or this garbage would be collected during the next timed call
	return publish(s, n, plain)
}

var objectKinds = []objectKind{
	{
		name: "messages", count: 10_000, fill: backlogOf(plain), operate: cycle(plain), restore: nothing,
	},
	{
		name: "delayed", count: 10_000, allowed: allowedInTrees, restore: nothing, operate: cycle(plain),
		fill: backlogOf(func(i int) bourse.Message { return bourse.Message{Delay: time.Hour + time.Duration(i)} }),
	},
	{
		name: "ttls", count: 10_000, allowed: allowedInTrees, restore: nothing, operate: cycle(ttl), fill: backlogOf(ttl),
	},
	{
		name: "groups", count: 10_000, allowed: allowedInTrees, restore: nothing, operate: cycle(group), fill: backlogOf(group),
	},
	{
		name: "ids", count: 10_000, allowed: allowedInTrees, restore: nothing, operate: cycle(identified), fill: backlogOf(identified),
		queue: bourse.Queue{Dedup: bourse.Dedup{Window: time.Hour}},
	},
	{
		name: "statuses", count: 10_000, allowed: allowedInTrees, restore: nothing, operate: cycle(identified), fill: backlogOf(identified),
		queue: bourse.Queue{Status: bourse.StatusMemory{Window: time.Hour}},
	},
	{
		name: "dead letters", count: 1000, restore: nothing, operate: cycle(plain),
		queue: bourse.Queue{DeadLetter: bourse.DeadLetter{RoutingKey: "dead"}},
		setup: []bourse.Declaration{bourse.Queue{Name: "dead"}},
		fill: func(s *fixture, n int) error {
			if err := publish(s, n, plain); err != nil {
				return err
			}
			sub, err := s.Subscribe(ctx, "work", bourse.SubscribeOptions{})
			if err != nil {
				return err
			}
			for range n {
				d, err := sub.Next(ctx)
				if err != nil {
					return err
				}
				if err := d.Reject("no use"); err != nil {
					return err
				}
			}
			return errors.Join(sub.Close(), awaitDeadLetters(s, n))
		},
	},
	{
		name: "evictions", count: 10_000, restore: nothing,
		fill: func(s *fixture, n int) error { // leaves the queue full
			if err := publish(s, n, plain); err != nil {
				return err
			}
			return s.Update(ctx, bourse.Queue{Name: "work", MaxMessages: int64(s.n), Overflow: bourse.DropHead})
		},
		operate: repeated(func(s *fixture) error {
			return s.PublishAtomic(ctx, []bourse.Message{{RoutingKey: "work"}, {RoutingKey: "work"}})
		}),
	},
	{
		name: "queues", count: 90, restore: nothing, operate: cycle(plain),
		fill: declare(func(i int) []bourse.Declaration { return []bourse.Declaration{bourse.Queue{Name: name(i)}} }),
	},
	{
		name: "reply queues", count: 90, allowed: allowedNoisy, restore: nothing,
		fill: declare(func(i int) []bourse.Declaration {
			return []bourse.Declaration{bourse.Queue{Name: name(i), Transient: true}}
		}),
		operate: repeated(request),
	},
	{
		name: "bindings", count: 900, restore: nothing,
		setup: []bourse.Declaration{bourse.Exchange{Name: "topic", Kind: bourse.Topic}},
		fill: declare(func(i int) []bourse.Declaration {
			return []bourse.Declaration{bourse.Binding{Exchange: "topic", Queue: "work", Key: name(i) + ".*"}}
		}),
		operate: cycle(func(int) bourse.Message { return bourse.Message{Exchange: "topic", RoutingKey: name(1) + ".x"} }),
	},
	{
		name: "header bindings", count: 900, restore: nothing,
		setup: []bourse.Declaration{bourse.Exchange{Name: "headers", Kind: bourse.HeadersMatch}},
		fill: declare(func(i int) []bourse.Declaration {
			return []bourse.Declaration{bourse.Binding{Exchange: "headers", Queue: "work", Headers: map[string]any{"thing": name(i)}}}
		}),
		operate: cycle(func(int) bourse.Message {
			return bourse.Message{Exchange: "headers", Headers: map[string]any{"thing": name(1)}}
		}),
	},
	{
		name: "consumers", count: 10, allowed: allowedNoisy, fill: subscribe, restore: nothing,
		operate: roundRobin(func(_ *bourse.Subscription, d *bourse.Delivery) error { return d.Ack() }),
	},
	{
		name: "ackupto", count: 10, allowed: allowedNoisy, fill: subscribe, restore: nothing,
		operate: roundRobin(func(s *bourse.Subscription, d *bourse.Delivery) error { return s.AckUpTo(d.Tag) }),
	},
	{
		name: "purge", count: 10_000, fill: backlogOf(plain), restore: refilled,
		operate: emptied(func(s *fixture) error { _, err := s.Purge(ctx, "work"); return err }),
	},
	{
		name: "delete", count: 10_000, fill: backlogOf(plain), restore: refilled,
		operate: emptied(func(s *fixture) error { return s.Delete(ctx, bourse.Queue{Name: "work"}) }),
	},
}

// subscribe adds n consumers.
func subscribe(s *fixture, n int) error {
	for range n {
		sub, err := s.Subscribe(ctx, "work", bourse.SubscribeOptions{Prefetch: 1})
		if err != nil {
			return err
		}
		s.ready = append(s.ready, sub)
	}
	s.n += n
	return nil
}

// roundRobin returns an operation that delivers a message to each consumer in turn, which settles it with ack.
func roundRobin(ack func(*bourse.Subscription, *bourse.Delivery) error) func(*fixture) (int, error) {
	return repeated(func(s *fixture) error {
		if err := s.Publish(ctx, bourse.Message{RoutingKey: "work"}); err != nil {
			return err
		}
		sub := s.ready[0] // the one that was served longest ago
		d, err := sub.Next(ctx)
		if err != nil {
			return err
		}
		s.ready = append(s.ready[1:], sub)
		return ack(sub, d)
	})
}

// request declares a reply queue, and sends and receives one reply.
func request(s *fixture) error {
	if err := s.Declare(ctx, bourse.Queue{Name: "reply", Transient: true, AutoDelete: true}); err != nil {
		return err
	}
	sub, err := s.Subscribe(ctx, "reply", bourse.SubscribeOptions{})
	if err != nil {
		return err
	}
	_, err = s.Enqueue(ctx, "reply", bourse.Message{})
	if err == nil {
		_, err = sub.Next(ctx)
	}
	return errors.Join(err, sub.Close())
}

// awaitDeadLetters waits until n have arrived. They are moved in the background, which would slow the measured operations down.
func awaitDeadLetters(s *fixture, n int) error {
	for {
		stats, err := s.CurrentStats(ctx, "dead")
		if err != nil || stats.Ready >= n {
			return err
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func ttl(int) bourse.Message { return bourse.Message{TTL: time.Hour} }

func group(i int) bourse.Message { return bourse.Message{GroupID: name(i)} }

func identified(i int) bourse.Message { return bourse.Message{ID: name(i)} }
