package app

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// A process rejects many messages at once, and then replays their dead letters. It alone uses the two queues, so it knows what each must
// hold. It rejects in a drawn order, since a new leader must not go by the order of the publishes.

const (
	// letterBurstSlots is the number of slots that run this workload. More would only cost time.
	letterBurstSlots    = 2
	letterBurstInterval = 10 * time.Second
	maxLetterBurst      = 200

	// letterBurstLimit outlasts a failover. A burst is given up before its queues can be revived, which may lose the end of their logs.
	letterBurstLimit = 10 * time.Second
)

func burstQueue(slot int) string       { return fmt.Sprint("burst", slot) }
func burstDeadLetters(slot int) string { return burstQueue(slot) + "-dead" }

func letterBurstDeclarations() (all []bourse.Declaration) {
	for slot := range letterBurstSlots {
		q := lasting(burstQueue(slot), "")
		q.DeadLetter.RoutingKey = burstDeadLetters(slot)
		all = append(all, q, lasting(burstDeadLetters(slot), ""))
	}
	return all
}

// letterBurst is one burst. Its queues may still get the messages of earlier ones that were given up.
type letterBurst struct {
	app         *app
	queue, dead string
	prefix      string   // of its IDs
	rejected    []string // in order
}

func (a *app) startLetterBursts(ctx context.Context, slot int) {
	if slot >= letterBurstSlots {
		return
	}
	a.pacedBy(ctx, letterBurstInterval, func(call int) {
		ctx, cancel := context.WithTimeout(ctx, letterBurstLimit)
		defer cancel()
		b := &letterBurst{app: a, queue: burstQueue(slot), dead: burstDeadLetters(slot), prefix: fmt.Sprint(a.Process, ".", call, ".")}
		if err := b.run(ctx); err != nil {
			a.log.Info("a burst of dead letters is given up", "err", err)
		} else {
			a.emit(history.Event{Kind: history.LetterBurst, Count: len(b.rejected)})
		}
	})
}

func (b *letterBurst) run(ctx context.Context) error {
	broker := b.app.broker
	if _, err := broker.Purge(ctx, b.dead); err != nil {
		return err
	}
	if err := b.reject(ctx, 1+rand.N(maxLetterBurst)); err != nil {
		return err
	}
	if err := b.check(ctx, b.dead); err != nil {
		return err
	}
	ours := bourse.ReplayOptions{Filter: func(m *bourse.Browsed) bool { return strings.HasPrefix(m.ID, b.prefix) }}
	if err := retry(ctx, func() error { _, err := broker.Replay(ctx, b.dead, ours); return err }); err != nil {
		return err
	}
	if err := b.check(ctx, b.queue); err != nil {
		return err
	}
	_, err := broker.Purge(ctx, b.queue)
	return err
}

// reject publishes n messages, rejects them, and waits until they have left their queue.
func (b *letterBurst) reject(ctx context.Context, n int) error {
	broker := b.app.broker
	batch := make([]bourse.Message, n)
	for i := range batch {
		batch[i] = bourse.Message{RoutingKey: b.queue, ID: fmt.Sprint(b.prefix, i), Mandatory: true}
	}
	if err := broker.PublishBatch(ctx, batch); err != nil {
		return err
	}
	s, err := broker.Subscribe(ctx, b.queue, bourse.SubscribeOptions{Prefetch: maxLetterBurst})
	if err != nil {
		return err
	}
	defer func() { _ = s.Close() }() // the next burst acks what is left
	var held []*bourse.Delivery
	for len(held) < n {
		d, err := s.Next(ctx)
		switch {
		case err != nil:
			return err
		case !strings.HasPrefix(d.ID, b.prefix):
			_ = d.Ack() // after an error it comes again
		case d.Deliveries > 1:
			return fmt.Errorf("%s was requeued", d.ID)
		default:
			held = append(held, d)
		}
	}
	rand.Shuffle(n, func(i, j int) { held[i], held[j] = held[j], held[i] })
	for _, d := range held {
		if err := d.Reject(""); err != nil {
			return err
		}
		b.rejected = append(b.rejected, d.ID)
	}
	for {
		stats, err := broker.CurrentStats(ctx, b.queue)
		if err != nil || stats.Ready+stats.Unacked+stats.Delayed+stats.Dying == 0 {
			return err
		}
		sleep(ctx, 50*time.Millisecond)
	}
}

// check compares what a queue has of this burst with what was rejected.
func (b *letterBurst) check(ctx context.Context, queue string) error {
	var found []string
	for m, err := range b.app.broker.Browse(ctx, queue, bourse.BrowseOptions{}) {
		if err != nil {
			return err
		}
		if strings.HasPrefix(m.ID, b.prefix) {
			found = append(found, m.ID)
		}
	}
	if ctx.Err() == nil && !slices.Equal(found, b.rejected) {
		b.app.wrongf("I10 %s has %v, and not each of %v once and in order", queue, found, b.rejected)
	}
	return ctx.Err()
}
