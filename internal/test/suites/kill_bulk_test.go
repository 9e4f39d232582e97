package suites_test

// This file adds thousands of messages to TestKill and TestPower. The child publishes them in batches and with many in flight, to a queue
// without a consumer, and reports only how far it has got. So a few lines cover many messages, and each is still checked: the stored
// messages of a publisher must have no gap, and must reach at least to the last confirmed one.

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

const bulkQueue = "bulk"

// The publishers, as in killName.
const (
	bulkBatches = 10
	bulkMany    = 11
)

func bulkMessage(k killName) bourse.Message {
	sum := sha256.Sum256([]byte(k.String()))
	return bourse.Message{RoutingKey: bulkQueue, ID: k.String(), Body: sum[:16]}
}

// bulkRush is the number of messages that are published at full speed, by mode. After them the publishers pause, because the parent has to
// check each message, and the other goroutines must get their turn.
var bulkRush = map[string]int{"run": 1024, "power": 128}

// publishBatches publishes batches. It ends with the process.
func (c *killChild) publishBatches() {
	ctx := context.Background()
	const size = 128
	batch := make([]bourse.Message, size)
	pause := time.NewTicker(5 * time.Millisecond)
	for n := 0; ; n += size {
		if n >= c.rush {
			<-pause.C
		}
		for i := range batch {
			batch[i] = bulkMessage(killName{c.gen, bulkBatches, n + i})
		}
		c.must("publish a batch", c.b.PublishBatch(ctx, batch))
		c.say("bulk %s", killName{c.gen, bulkBatches, n + size - 1})
	}
}

// publishMany keeps many publishes in flight. It ends with the process.
func (c *killChild) publishMany() {
	ctx := context.Background()
	const tell = 64
	window := make(chan *bourse.Confirm, 512)
	go func() { // ends with the process
		n := 0
		for confirm := range window {
			c.must("publish many", confirm.Wait(ctx))
			n++
			if n%tell == 0 {
				c.say("bulk %s", killName{c.gen, bulkMany, n - 1})
			}
		}
	}()
	pause := time.NewTicker(5 * time.Millisecond)
	for n := 0; ; n++ {
		if n >= c.rush && n%tell == 0 {
			<-pause.C
		}
		window <- c.b.PublishAsync(ctx, bulkMessage(killName{c.gen, bulkMany, n}))
	}
}

// killBulk is the parent's model of the bulk messages. Each check empties the queue, so all of them are from one process.
type killBulk struct {
	gen       int
	confirmed map[int]int // the number of confirmed messages, by publisher
}

func (m *killBulk) read(line string) error {
	var name string
	if _, err := fmt.Sscanf(line, "bulk %s", &name); err != nil {
		return err
	}
	k, err := parseKillName(name)
	if err == nil {
		m.confirmed[k.pub] = k.n + 1
	}
	return err
}

// check compares the broker with the model, and returns the number of confirmed messages.
func (m *killBulk) check(b *bourse.Broker, fail func(format string, args ...any)) (confirmed int) {
	held, err := brokertest.Browse(b, bulkQueue)
	if err != nil && !errors.Is(err, bourse.ErrNotFound) {
		fail("browse: %v", err)
		return 0
	}
	next := map[int]int{}
	for _, h := range held {
		k, err := parseKillName(h.Message.ID)
		if want := (killName{m.gen, k.pub, next[k.pub]}); err != nil || k != want {
			fail("%s is in bulk where %s should be: %v", h.Message.ID, want, err)
			return 0
		}
		if !bytes.Equal(h.Message.Body, bulkMessage(k).Body) || h.Deliveries != 0 {
			fail("%s in bulk has another body, or was delivered", k)
		}
		next[k.pub]++
	}
	for _, pub := range []int{bulkBatches, bulkMany} {
		if next[pub] < m.confirmed[pub] {
			fail("%d of publisher %d were confirmed, and %d are in bulk", m.confirmed[pub], pub, next[pub])
		}
		confirmed += m.confirmed[pub]
	}
	return confirmed
}
