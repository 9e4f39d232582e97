//go:build linux && long

package deploy

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/remote"
)

// The load has two queues. A consumer empties the first, and the second keeps its messages, so that every new node has to copy them.
const (
	workQueue = "work"
	keptQueue = "kept"
)

// load publishes and consumes steadily, each through a client of its own.
type load struct {
	stop func()

	mu        sync.Mutex // guards below; leaf
	confirmed map[string][]string
	received  map[string]bool
	failed    int
	slowest   time.Duration // of the publishes since the last check
}

// startLoad takes the messages that keptQueue has already.
func startLoad(address, token string, kept []string) *load {
	l := &load{confirmed: map[string][]string{keptQueue: slices.Clone(kept)}, received: map[string]bool{}}
	ctx, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	for _, job := range []func(*bourse.Broker){
		func(b *bourse.Broker) { l.publish(ctx, b, workQueue, 50*time.Millisecond) },
		func(b *bourse.Broker) { l.publish(ctx, b, keptQueue, 200*time.Millisecond) },
		func(b *bourse.Broker) { l.consume(ctx, b) },
	} {
		clients.Go(func() { // ends with ctx; stop waits for it
			b, err := remote.Dial(ctx, address, remote.Options{Token: strings.TrimSpace(token)})
			must(err)
			defer b.Close()
			await("the declarations", tick, func() string {
				err := b.Declare(ctx, bourse.JobQueue(workQueue), bourse.JobQueue(keptQueue))
				return unless(err == nil, "%v", err)
			})
			job(b)
		})
	}
	l.stop = func() {
		cancel()
		clients.Wait()
	}
	return l
}

func (l *load) publish(ctx context.Context, b *bourse.Broker, queue string, interval time.Duration) {
	for ; ctx.Err() == nil; time.Sleep(interval) {
		id, began := rand.Text(), time.Now()
		err := b.Publish(ctx, bourse.Message{RoutingKey: queue, ID: id, Body: []byte(id)})
		l.mu.Lock()
		if err == nil {
			l.confirmed[queue] = append(l.confirmed[queue], id)
		} else {
			l.failed++
		}
		l.slowest = max(l.slowest, time.Since(began))
		l.mu.Unlock()
	}
}

func (l *load) consume(ctx context.Context, b *bourse.Broker) {
	err := b.Work(ctx, workQueue, func(_ context.Context, d *bourse.Delivery) error {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.received[string(d.Body)] = true
		return nil
	}, bourse.WorkOptions{Concurrency: 4})
	expect(ctx.Err() != nil, "the consumer has ended: %v", err)
}

func (l *load) confirmedIn(queue string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.confirmed[queue])
}

// awaitProgress waits until both queues have confirmed a few more messages.
func (l *load) awaitProgress() {
	for _, queue := range []string{workQueue, keptQueue} {
		before := len(l.confirmedIn(queue))
		await("confirms in "+queue, tick, func() string { return unless(len(l.confirmedIn(queue)) >= before+3, "there are too few") })
	}
}

// check requires that the load makes progress, and that each confirmed message is delivered or still stored. cli runs a command of the CLI
// at a running node. The result is a summary.
func (l *load) check(cli func(args ...string) string) string {
	l.awaitProgress()
	work, kept := l.confirmedIn(workQueue), l.confirmedIn(keptQueue)
	await("the deliveries", tick, func() string {
		l.mu.Lock()
		defer l.mu.Unlock()
		lost := slices.IndexFunc(work, func(id string) bool { return !l.received[id] })
		return unless(lost < 0, "the confirmed message %d of %d is lost", lost, len(work))
	})
	stored := storedIDs(cli)
	lost := slices.IndexFunc(kept, func(id string) bool { return !stored[id] })
	expect(lost < 0, "the confirmed message %d of %d in %s is lost", lost, len(kept), keptQueue)
	l.mu.Lock()
	defer l.mu.Unlock()
	slowest := l.slowest.Round(100 * time.Millisecond)
	l.slowest = 0
	return fmt.Sprintf("%d confirmed, none lost; %d publishes have failed; the slowest took %v", len(work)+len(kept), l.failed, slowest)
}

func storedIDs(cli func(args ...string) string) map[string]bool {
	ids := map[string]bool{}
	for line := range strings.Lines(cli("dump", "-queue", keptQueue)) {
		var message struct{ ID string }
		if json.Unmarshal([]byte(line), &message) == nil { // other lines come from stderr
			ids[message.ID] = true
		}
	}
	return ids
}
