package cluster

import (
	"bytes"
	"context"
	"testing"

	"github.com/boursemq/bourse"
)

// Goal: Compact leaves little more than the backlog, which survives a restart. Method: two queues of one group share their log entries,
// and one is purged. That leaves less garbage than a snapshot would pack by itself.
func TestCompactShrinksTheDirectory(t *testing.T) { simulate(t, testCompactShrinksTheDirectory) }

func testCompactShrinksTheDirectory(t *testing.T) {
	c := newCluster(t)
	for i := range c.cfgs {
		c.cfgs[i].Groups = 1
	}
	l := newBacklog(t, c)
	l.declare(bourse.Queue{Name: "garbage"})
	var batch []bourse.Message
	for ; l.n < 16_000; l.n++ {
		batch = append(batch, bourse.Message{RoutingKey: l.q, Body: bodyOf(l.n)},
			bourse.Message{RoutingKey: "garbage", Body: bytes.Repeat([]byte("x"), 500)})
	}
	l.ok(l.b.at(0).PublishBatch(l.ctx, batch))
	_, err := l.b.at(0).Purge(l.ctx, "garbage")
	l.ok(err)
	waiting := bodyBytes(0, l.n)
	for _, n := range c.nodes {
		for _, log := range partsOf(n).groups.AllHosted() {
			l.ok(log.CatchUp(l.ctx))
		}
	}
	for i, n := range c.nodes {
		l.ok(l.b.at(i).Compact(l.ctx))
		l.ok(l.b.at(i).Compact(l.ctx))
		l.stop(i)
		l.is(n.Compact(l.ctx), bourse.ErrClosed)
		if size := bytesIn(c.cfgs[i].Dir, ""); size > waiting*9/8+3<<20 { // a segment that is begun, the ballast and snapshots
			t.Errorf("node %d has %d bytes for %d of bodies", i+1, size, waiting)
		}
		l.ok(l.resume())
		l.has(i)
	}
	ended, cancel := context.WithCancel(l.ctx)
	cancel()
	l.is(l.b.at(0).Compact(ended), context.Canceled)
}
