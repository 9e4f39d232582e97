package app

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
)

// The orders of measurements. Their messages have Plan.BodyBytes and no history, and their queues are named by numbers.
const (
	DeclareNumbered Verb = "declare numbered" // the queues below Count
	Consume         Verb = "consume"          // Queue from now on
	PublishAtRate   Verb = "publish at rate"  // Count batches of Bytes messages to Queue, one each Duration

	Store    Verb = "store"     // Count messages in queue 0
	Cycle    Verb = "cycle"     // publish and consume Count messages a second in queue 0 from now on; 0 stops; full speed if negative
	Cycles   Verb = "cycles"    // Reply.Count is the number of messages that Cycle has consumed
	Slowest  Verb = "slowest"   // Reply.Count is the slowest confirm of Cycle since the last such order, in milliseconds
	Serve    Verb = "serve"     // wait until queue 0 can be read and published to
	HandOver Verb = "hand over" // all leaderships
	Backup   Verb = "backup"
)

// inFlight is the number of unconfirmed publishes, and the prefetch.
const inFlight = 1000

// measuredLoad is the state of the order Cycle.
type measuredLoad struct {
	order   atomic.Int64 // the ID of the last one
	cycles  atomic.Int64
	slowest atomic.Int64
}

func (a *app) measuredMessage(queue string) bourse.Message {
	m := bourse.Message{RoutingKey: queue, Mandatory: true, Body: make([]byte, a.Plan.BodyBytes)}
	_, _ = rand.Read(m.Body) // it never fails
	return m
}

// measure must be given no timeout for an order that lasts.
func (a *app) measure(ctx context.Context, order Order) (count int, err error) {
	switch order.Verb {
	case DeclareNumbered:
		var all []bourse.Declaration
		for i := range order.Count {
			all = append(all, bourse.Queue{Name: fmt.Sprint(i)})
		}
		err = retry(ctx, func() error { return a.broker.Declare(ctx, all...) })
	case Consume:
		var s *bourse.Subscription
		s, err = a.broker.Subscribe(ctx, order.Queue, bourse.SubscribeOptions{Prefetch: 256})
		if err == nil {
			a.running.Go(func() { a.mustSucceed(ctx, ackEach(ctx, s, -1)) })
		}
	case PublishAtRate:
		err = a.publishAtRate(ctx, order)
	case Store:
		err = a.store(ctx, order.Count)
	case Cycle:
		a.cycle(ctx, order)
	case Cycles:
		count = int(a.load.cycles.Load())
	case Slowest:
		count = int(a.load.slowest.Swap(0))
	case Serve:
		err = retry(ctx, func() error { return a.readAndPublish(ctx) })
	case HandOver:
		a.node.Load().HandOver()
	case Backup:
		err = a.broker.Backup(ctx, io.Discard)
	default:
		err = fmt.Errorf("unknown order %q", order.Verb)
	}
	return count, err
}

func (a *app) mustSucceed(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil && !a.stopping.Load() {
		a.wrongf("a call of a measurement has failed: %v", err)
	}
}

// ackEach acks count messages, or all if count is negative.
func ackEach(ctx context.Context, s *bourse.Subscription, count int) error {
	for ; count != 0; count-- {
		d, err := s.Next(ctx)
		if err == nil {
			err = d.Ack()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (a *app) publishAtRate(ctx context.Context, order Order) error {
	next := time.Now().Add(mathrand.N(order.Duration))
	batch := make([]bourse.Message, order.Bytes)
	for range order.Count {
		sleep(ctx, time.Until(next))
		for i := range batch {
			batch[i] = a.measuredMessage(order.Queue)
		}
		if err := a.broker.PublishBatch(ctx, batch); err != nil {
			return err
		}
		next = next.Add(order.Duration)
	}
	return nil
}

func (a *app) store(ctx context.Context, count int) error {
	m := a.measuredMessage("0")
	var confirms []*bourse.Confirm
	for count > 0 || len(confirms) > 0 {
		if count > 0 && len(confirms) < inFlight {
			confirms = append(confirms, a.broker.PublishAsync(ctx, m))
			count--
			continue
		}
		if err := confirms[0].Wait(ctx); err != nil {
			return err
		}
		confirms = confirms[1:]
	}
	return nil
}

func (a *app) cycle(ctx context.Context, order Order) {
	a.load.order.Store(int64(order.ID))
	current := func() bool { return order.Count != 0 && a.load.order.Load() == int64(order.ID) && ctx.Err() == nil }
	a.running.Go(func() {
		for current() {
			began := time.Now()
			if order.Count < 0 {
				a.mustSucceed(ctx, a.cycleOnce(ctx, 10_000))
				continue
			}
			a.mustSucceed(ctx, a.cycleOnce(ctx, order.Count))
			sleep(ctx, time.Second-time.Since(began))
		}
	})
	a.running.Go(func() {
		for current() && sleep(ctx, 10*time.Millisecond) {
			began := time.Now()
			a.mustSucceed(ctx, a.store(ctx, 1))
			a.load.slowest.Store(max(a.load.slowest.Load(), time.Since(began).Milliseconds()))
		}
	})
}

func (a *app) cycleOnce(ctx context.Context, count int) error {
	s, err := a.broker.Subscribe(ctx, "0", bourse.SubscribeOptions{Prefetch: inFlight})
	if err != nil {
		return err
	}
	var storing sync.WaitGroup
	var stored error
	storing.Go(func() { stored = a.store(ctx, count) })
	err = ackEach(ctx, s, count)
	storing.Wait()
	a.load.cycles.Add(int64(count))
	return errors.Join(stored, err, s.Close())
}

func (a *app) readAndPublish(ctx context.Context) error {
	for _, err := range a.broker.Browse(ctx, "0", bourse.BrowseOptions{Limit: 1}) {
		if err != nil {
			return err
		}
		return a.store(ctx, 1)
	}
	return bourse.ErrEmpty
}
