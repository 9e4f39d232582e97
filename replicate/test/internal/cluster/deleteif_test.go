package cluster

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// Goal: DeleteIf in a cluster is what it is in one process. Method: three brokers, with calls that race it and commands that are dropped.

var ifEmpty, ifUnused = bourse.DeleteOnly{IfEmpty: true}, bourse.DeleteOnly{IfUnused: true}

func TestDeleteIf(t *testing.T) { eachPlacement(t, deleteIf) }

func deleteIf(t *testing.T, c *callers) {
	q, shards, x := bourse.Queue{Name: "q"}, bourse.Queue{Name: "shards", Shards: 3}, bourse.Exchange{Name: "x", Kind: bourse.Fanout}
	replies := bourse.Queue{Name: "replies", Transient: true, AutoDelete: true}
	c.declare(q, shards, x, replies, bourse.Binding{Exchange: "x", Queue: "replies"})
	c.put(bourse.Message{RoutingKey: "shards"}, "a")
	c.is(c.next().DeleteIf(c.ctx, ifEmpty, q, shards), bourse.ErrNotEmpty)
	c.is(c.next().DeleteIf(c.ctx, ifEmpty, replies, shards), bourse.ErrNotEmpty)
	c.is(c.next().DeleteIf(c.ctx, ifUnused, q, x), bourse.ErrInUse)
	s := c.subscribe("q", 1)
	c.is(c.next().DeleteIf(c.ctx, ifUnused, shards, q), bourse.ErrInUse)
	c.put(bourse.Message{RoutingKey: "q"}, "b")
	d := c.take(s, "b")
	c.is(c.next().DeleteIf(c.ctx, ifEmpty, q), bourse.ErrNotEmpty)
	c.ok(d.AckSync(c.ctx))
	c.ok(c.next().DeleteIf(c.ctx, ifEmpty, q, bourse.Queue{Name: "unknown"}))
	c.ok(c.next().DeleteIf(c.ctx, ifUnused, shards))
	for _, gone := range []bourse.Queue{q, shards} {
		c.is(inspect.Check(c.all[c.turn%3], gone), bourse.ErrNotFound)
	}

	for i := range sized(20, 500) { // exactly one of the two succeeds
		q := bourse.Queue{Name: fmt.Sprint("raced", i), Shards: 2 * (i % 2)}
		c.declare(q)
		var deleted error
		var racing sync.WaitGroup
		racing.Go(func() { deleted = c.all[0].DeleteIf(c.ctx, ifEmpty, q) })
		for range i % 4 {
			c.put(bourse.Message{Exchange: "x"}, "delay")
		}
		published := c.all[1].Publish(c.ctx, bourse.Message{RoutingKey: q.Name, Mandatory: true})
		racing.Wait()
		if !(published == nil && errors.Is(deleted, bourse.ErrNotEmpty) || deleted == nil && errors.Is(published, bourse.ErrUnroutable)) {
			t.Fatalf("publish: %v; delete: %v", published, deleted)
		}
	}
}

// The caller stops after it has sealed the queue, as if it had died. The calls that the seal has held up go on when it expires.
func TestDeleteIfAbandoned(t *testing.T) { simulate(t, testDeleteIfAbandoned) }

func testDeleteIfAbandoned(t *testing.T) {
	b, c := startMeddled(t)
	c.declare(bourse.Queue{Name: "q"})
	drops := func(_ uint64, cmd []byte) bool {
		kind := model.CommandKind(cmd[0])
		return kind == model.CmdRemoveSealed || kind == model.CmdUnseal
	}
	b.drops.Store(&drops)
	c.is(c.next().DeleteIf(c.ctx, bourse.DeleteOnly{IfEmpty: true, IfUnused: true}, bourse.Queue{Name: "q"}), errDropped)
	var waiting sync.WaitGroup
	var errs [3]error
	waiting.Go(func() { errs[0] = c.all[0].PublishAtomic(c.ctx, []bourse.Message{{RoutingKey: "q", ID: "atomic"}}) })
	waiting.Go(func() { _, errs[1] = c.all[1].Subscribe(c.ctx, "q", bourse.SubscribeOptions{}) })
	waiting.Go(func() { errs[2] = c.all[2].Publish(c.ctx, bourse.Message{RoutingKey: "q", ID: "plain"}) })
	until(t, "the publish waits", func() bool {
		s, ok := inspect.QueueStats(c, c.all[2], "q")
		return ok && s.Waiting == 1 && s.Enqueued == 0 && s.Consumers == 0
	})
	c.equal("[]", c.restored(c.backup(c.next())).idsIn("q"))
	b.drops.Store(nil)
	until(t, "the seal ends", func() bool { return len(c.idsIn("q")) == 2 })
	waiting.Wait()
	c.ok(errors.Join(errs[:]...))
}
