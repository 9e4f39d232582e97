package app

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// A canary is a message that shows whether a node serves at this moment. Its queues have no limit, delay or backoff, and their consumers
// are idle, so only a fault can hold it up. They exist during some faults of the network, whatever queues the run has drawn.

// Every node consumes these queues.
const (
	SharedCanaries    = "canary-shared"
	SingleCanaries    = "canary-single"    // has SingleActiveConsumer
	DeadCanaries      = "canary-dead"      // gets the dead letters of DyingCanaries
	ScheduledCanaries = "canary-scheduled" // gets the runs of a schedule
)

var consumedByAll = []string{SharedCanaries, SingleCanaries, DeadCanaries, ScheduledCanaries}

const (
	// DyingCanaries is a queue without consumers, whose messages expire.
	DyingCanaries = "canary-dying"
	// CanaryInterval is the time between two canaries of one node in one queue, and between two runs of the schedule.
	CanaryInterval = 2 * time.Second

	// largeCanaryBytes is the size of every other canary, which takes several packets.
	largeCanaryBytes = 20 << 10
)

// OwnCanaries returns the queue that only the node with a slot publishes to and consumes.
func OwnCanaries(slot int) string { return fmt.Sprint("canary-own", slot) }

// CanaryTargets returns the queues to which the node with a slot publishes.
func CanaryTargets(slot int) []string {
	return []string{OwnCanaries(slot), SharedCanaries, SingleCanaries, DyingCanaries}
}

// setCanaries declares or deletes the queues and the schedule.
func (a *app) setCanaries(ctx context.Context, exist bool) error {
	single := lasting(SingleCanaries, "")
	single.SingleActiveConsumer = true
	all := []bourse.Declaration{
		lasting(SharedCanaries, ""), single, lasting(DeadCanaries, ""), lasting(ScheduledCanaries, ""),
		bourse.Queue{Name: DyingCanaries, TTL: 100 * time.Millisecond, DeadLetter: bourse.DeadLetter{RoutingKey: DeadCanaries}},
	}
	for slot := range a.Plan.Slots {
		all = append(all, lasting(OwnCanaries(slot), ""))
	}
	schedule := bourse.Schedule{Name: ScheduledCanaries, Every: CanaryInterval, Message: bourse.Message{RoutingKey: ScheduledCanaries}}
	return retry(ctx, func() error {
		if exist {
			return a.broker.Declare(ctx, append(all, schedule)...)
		}
		if err := a.broker.Delete(ctx, schedule); err != nil {
			return err
		}
		return a.broker.Delete(ctx, all...)
	})
}

// runCanaries publishes and consumes them whenever the mode says so.
func (a *app) runCanaries(ctx context.Context, slot int) {
	for turn := 0; a.modes.await(ctx, func(m Mode) bool { return m.Canaries }); turn++ {
		watched, cancel := context.WithCancel(ctx)
		var running sync.WaitGroup
		for _, queue := range append([]string{OwnCanaries(slot)}, consumedByAll...) {
			running.Go(func() {
				a.keepCalling(watched, "a subscription to "+queue, func() error { return a.consumeCanaries(watched, queue) })
			})
		}
		for _, queue := range CanaryTargets(slot) {
			running.Go(func() { a.publishCanaries(watched, queue, turn) })
		}
		a.modes.await(ctx, func(m Mode) bool { return !m.Canaries })
		cancel()
		running.Wait()
	}
}

func (a *app) publishCanaries(ctx context.Context, queue string, turn int) {
	pause := rand.N(CanaryInterval / 2)
	for number := 0; sleep(ctx, pause); number++ {
		e := history.Event{Queue: queue, Name: fmt.Sprint(a.Process, ".", queue, ".", turn, ".", number)}
		m := bourse.Message{RoutingKey: queue, Mandatory: true, ID: e.Name, Body: sizedBody(e.Name, number%2*largeCanaryBytes)}
		a.emitAs(history.CanarySent, e)
		err := retry(ctx, func() error {
			err := a.broker.Publish(ctx, m)
			a.expect("the publish of a canary", err)
			return err
		})
		if err == nil {
			a.emitAs(history.CanaryConfirmed, e)
		}
		pause = CanaryInterval
	}
}

// consumeCanaries has a prefetch of one, so each delivery also shows that the last ack has arrived.
func (a *app) consumeCanaries(ctx context.Context, queue string) error {
	return a.consumeEach(ctx, queue, 1, func(d *bourse.Delivery) error {
		a.emit(history.Event{Kind: history.CanaryCame, Queue: queue, Name: d.ID, Failures: d.Failures})
		a.expect("the ack of a canary", d.Ack())
		return nil
	})
}
