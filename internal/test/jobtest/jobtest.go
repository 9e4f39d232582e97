// Package jobtest holds the tests of jobs that must pass wherever a broker keeps its queues: in memory, on disk and on three nodes. Each
// file has the cases of one feature, and cases.go lists them. The tests of each backend call Run.
package jobtest

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// callers holds the brokers of a case. Other cases use them at the same time.
type callers struct {
	*testing.T
	name string // of the case
	ctx  context.Context
	all  []*bourse.Broker
	turn int
	// Names that no other case has, for queues and exchanges.
	q, r, x string
}

// Scope makes the waits of package testenv end with the case.
func (c *callers) Scope() context.Context { return c.ctx }

// next returns the brokers round-robin, so that each call goes to a different node than the one before.
func (c *callers) next() *bourse.Broker {
	c.turn++
	return c.all[c.turn%len(c.all)]
}

func (c *callers) declare(ds ...bourse.Declaration) {
	c.Helper()
	require.NoError(c, c.next().Declare(c.ctx, ds...))
}

// enqueue returns the id of the message.
func (c *callers) enqueue(queue string, m bourse.Message) string {
	c.Helper()
	b := c.next()
	id, err := b.Enqueue(c.ctx, queue, m)
	require.NoError(c, err)
	if m.Transient { // a node may have confirmed it early, and then only its own reads wait for it
		_, err = b.CurrentStats(c.ctx, queue)
		require.NoError(c, err)
	}
	return id
}

func (c *callers) get(queue string) *bourse.Delivery {
	c.Helper()
	d, err := c.next().Get(c.ctx, queue)
	require.NoError(c, err)
	return d
}

// work starts a Work, which stops at the end of the case.
func (c *callers) work(queue string, h bourse.Handler, opts bourse.WorkOptions) {
	c.Helper()
	w, err := c.next().StartWork(c.ctx, queue, h, opts)
	require.NoError(c, err)
	c.Cleanup(func() { testenv.Within("the end of a Work", func() { <-w.Done() }) })
}

// awaitStats waits until the statistics of a queue satisfy ok, and returns them.
func (c *callers) awaitStats(queue string, ok func(bourse.QueueStats) bool) (s bourse.QueueStats) {
	c.Helper()
	b := c.next()
	testenv.Until(c, func() (known bool) { s, known = inspect.QueueStats(c, b, queue); return known && ok(s) }, "the state of "+queue)
	return s
}

// receive waits for a value.
func receive[T any](c *callers, from <-chan T) (v T) {
	c.Helper()
	select {
	case v = <-from:
	case <-c.ctx.Done():
		c.Fatal("nothing came")
	}
	return v
}
