package admin_test

// Goal: the API serves a queue with shards by its one name, and shows what is wrong in any of them.

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/boursemq/bourse"
)

func TestQueueWithShards(t *testing.T) {
	f := newFixture(t)
	f.ok(`PUT /queues/q {"shards":3}`).has(t, `{"shards":3}`)
	f.fails("precondition", "shards", `PUT /queues/q {"shards":4}`)
	f.fails("precondition", "shards", `PATCH /queues/q {"shards":4}`)
	f.sendMany("q", 60, bourse.Message{})
	f.ok(`PATCH /queues/q {"max_length":100}`).has(t, `{"shards":3,"max_length":100}`)
	assert.Equal(t, "bourse.parked q", f.ok("GET /queues").column("queues", "name"))
	f.ok("GET /queues/q").has(t, `{"queue.ready":60,"queue.max_length":300,"queue.shards.2":"bourse.shard.q.2"}`)
	f.ok("GET /queues/bourse.shard.q.2").has(t, `{"queue.max_length":100}`)

	page := f.ok("GET /queues/q/messages?limit=45")
	assert.Len(t, f.ok("GET /queues/q/messages?after=" + page.text("next"))["messages"], 15)
	f.ok("GET /queues/q/messages/"+page.text("messages.44.ref")).has(t, `{"message_id":"`+page.text("messages.44.message_id")+`"}`)
	f.fails("invalid", "shards", "GET /queues/q/messages/1")
	f.fails("invalid", "until", "GET /queues/q/messages?until=5-0")
	f.sendMany("q", 10, bourse.Message{})
	f.ok("GET /queues/q/summary?since="+page.text("mark")).has(t, `{"matched":10}`)
	f.ok("POST /queues/q/cancel?until="+page.text("mark")).has(t, `{"matched":60,"done":60}`)
	assert.Len(t, f.ok("GET /queues/q/arrivals")["messages"], 10)
	f.ok("POST /queues/q/purge").has(t, `{"purged":10}`)

	f.ok("POST /queues/bourse.shard.q.1/pause")
	f.ok("GET /queues/q").has(t, `{"queue.paused":false,"queue.problems":["paused"]}`)
	f.ok("DELETE /queues/q")
	assert.Equal(t, "bourse.parked", f.ok("GET /queues").column("queues", "name"))
}
