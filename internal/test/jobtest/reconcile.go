package jobtest

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// pruning returns options that prune only the declarations of this case.
func (c *callers) pruning() bourse.ReconcileOptions {
	return bourse.ReconcileOptions{Prune: true, PrunePrefix: c.name + "."}
}

// reconcile returns the changes as lines.
func (c *callers) reconcile(opts bourse.ReconcileOptions, ds ...bourse.Declaration) []string {
	c.Helper()
	changes, err := c.next().Reconcile(c.ctx, opts, ds...)
	require.NoError(c, err)
	return c.linesOf(changes)
}

// linesOf formats changes as lines, without the name of the case.
func (c *callers) linesOf(changes []bourse.Change) (lines []string) {
	for _, change := range changes {
		lines = append(lines, strings.ReplaceAll(change.String(), c.name+".", ""))
	}
	return lines
}

// matches checks that each node has exactly these declarations of the case.
func (c *callers) matches(ds []bourse.Declaration) {
	c.Helper()
	dry := c.pruning()
	dry.DryRun = true
	for _, b := range c.all {
		changes, err := b.Reconcile(c.ctx, dry, ds...) // this brings the node up to date
		require.NoError(c, err)
		require.Empty(c, changes)
		require.NoError(c, b.CheckContext(c.ctx, ds...))
		n := 0
		for _, d := range inspect.Declarations(c, b) {
			if strings.Contains(fmt.Sprint(d), c.name+".") {
				n++
			}
		}
		require.Len(c, ds, n)
	}
}

// versions returns the declarations of a program, and those of its next version.
func (c *callers) versions() (older, newer []bourse.Declaration) {
	report := bourse.Schedule{Name: c.q + "-report", Cron: "0 3 1 1 *", Message: bourse.Message{RoutingKey: c.q}}
	older = []bourse.Declaration{
		bourse.Exchange{Name: c.x, Kind: bourse.Topic}, bourse.Queue{Name: c.q}, bourse.Binding{Exchange: c.x, Queue: c.q, Key: "old.#"},
		report, bourse.Schedule{Name: c.q + "-sweep", Every: time.Hour},
	}
	report.Cron = "0 4 1 1 *"
	return older, []bourse.Declaration{
		bourse.Binding{Exchange: c.x, Queue: c.r, Key: "new.#"}, bourse.Exchange{Name: c.x, Kind: bourse.Topic, Alternate: c.x + "2"},
		bourse.Queue{Name: c.q, MaxMessages: 1, MaxRetries: 5}, bourse.Queue{Name: c.r}, report,
	}
}

// toNewer are the changes from the older version to the newer one.
var toNewer = []string{
	`update exchange "x": Alternate from "" to "x2"`,
	`update queue "q": MaxMessages from 0 to 1, MaxRetries from 20 to 5`,
	`create queue "r"`,
	`update schedule "q-report": Cron from "0 3 1 1 *" to "0 4 1 1 *"`,
	`create binding of exchange "x" to "r" with key "new.#"`,
	`remove binding of exchange "x" to "q" with key "old.#"`,
	`remove schedule "q-sweep"`,
}

// startTogether makes six equal calls at once, and returns all their changes. It calls then as soon as a call has returned.
func (c *callers) startTogether(ds []bourse.Declaration, then func(*bourse.Broker) error) (lines []string) {
	changes, errs := make([][]bourse.Change, 6), make([]error, 6)
	var calls sync.WaitGroup
	for i := range errs {
		b := c.next()
		calls.Go(func() {
			changes[i], errs[i] = b.Reconcile(c.ctx, c.pruning(), ds...)
			if errs[i] == nil {
				errs[i] = then(b)
			}
		})
	}
	calls.Wait()
	for i, err := range errs {
		require.NoError(c, err)
		lines = append(lines, c.linesOf(changes[i])...)
	}
	return lines
}

func reconcileCreatesUpdatesRemoves(c *callers) {
	older, newer := c.versions()
	require.Len(c, c.reconcile(c.pruning(), older...), len(older))
	require.Empty(c, c.reconcile(c.pruning(), older...))
	id := c.enqueue(c.q, bourse.Message{})
	require.Equal(c, toNewer, c.reconcile(c.pruning(), newer...))
	_, err := c.next().Enqueue(c.ctx, c.q, bourse.Message{})
	require.ErrorIs(c, err, bourse.ErrQueueFull)
	old := bourse.Message{Exchange: c.x, RoutingKey: "old.a", Mandatory: true}
	require.ErrorIs(c, c.next().Publish(c.ctx, old), bourse.ErrUnroutable)
	require.NoError(c, c.next().Publish(c.ctx, bourse.Message{Exchange: c.x, RoutingKey: "new.a", ID: "new"}))
	require.Equal(c, id, c.get(c.q).ID)
	require.Equal(c, "new", c.get(c.r).ID)
	c.matches(newer)
}

func reconcileDryRun(c *callers) {
	older, newer := c.versions()
	c.declare(older...)
	dry := c.pruning()
	dry.DryRun = true
	require.Equal(c, toNewer, c.reconcile(dry, newer...))
	c.matches(older)
}

func reconcilePrunesOnlyIfAsked(c *callers) {
	older, newer := c.versions()
	c.declare(older...)
	require.Equal(c, toNewer[:5], c.reconcile(bourse.ReconcileOptions{}, newer...))
	require.Equal(c, toNewer[5:], c.reconcile(c.pruning(), newer...))
	require.Len(c, c.reconcile(c.pruning()), 2)
	c.matches(newer[1:4]) // queues and exchanges stay
}

func refusedReconcileChangesNothing(c *callers) {
	older, newer := c.versions()
	fixed := bourse.Queue{Name: c.q + "2"}
	older = append(older, fixed, bourse.Exchange{Name: c.x + "3"})
	c.declare(older...)
	fixed.SingleActiveConsumer = true
	fixed.TTL = time.Hour
	for _, wrong := range []struct {
		bourse.Declaration
		is   error
		says string
	}{
		{fixed, bourse.ErrPrecondition, "SingleActiveConsumer"},
		{bourse.Exchange{Name: c.x + "3", Kind: bourse.Fanout}, bourse.ErrPrecondition, "Kind"},
		{bourse.Queue{Name: c.r, Priorities: 2}, bourse.ErrPrecondition, "Priorities"},
		{bourse.Binding{Exchange: c.x, Queue: c.q + "4"}, bourse.ErrNotFound, ".q4"},
		{bourse.Binding{Exchange: c.x, Queue: c.q, Weight: 2}, bourse.ErrInvalid, "Binding.Weight"},
		{bourse.Schedule{Name: c.q + "5", Cron: "soon"}, bourse.ErrInvalid, "Schedule.Cron"},
	} {
		for _, opts := range []bourse.ReconcileOptions{c.pruning(), {DryRun: true}} {
			changes, err := c.next().Reconcile(c.ctx, opts, append(newer, wrong.Declaration)...)
			require.ErrorIs(c, err, wrong.is)
			require.ErrorContains(c, err, wrong.says)
			require.NotContains(c, err.Error(), "TTL")
			require.Empty(c, changes)
		}
	}
	c.matches(older)
}

func reconcileKeepsLiveBindings(c *callers) {
	queues := []bourse.Declaration{
		bourse.Queue{Name: c.q + "1", Transient: true, Exclusive: true},
		bourse.Queue{Name: c.q + "2", Transient: true, AutoDelete: true}, bourse.Queue{Name: c.q + "3", Expires: time.Hour},
	}
	all := append([]bourse.Declaration{bourse.Exchange{Name: c.x}}, queues...)
	for _, n := range []string{"1", "2", "3"} {
		all = append(all, bourse.Binding{Exchange: c.x, Queue: c.q + n})
	}
	owner := c.next()
	require.NoError(c, owner.Declare(c.ctx, all...))
	for range c.all {
		require.Empty(c, c.reconcile(c.pruning()))
	}
	require.NoError(c, owner.CheckContext(c.ctx, all...))
	changes, err := owner.Reconcile(c.ctx, c.pruning(), queues...)
	require.NoError(c, err)
	require.Len(c, changes, 3)
}

func concurrentReconcilesAgree(c *callers) {
	older, newer := c.versions()
	require.Len(c, c.startTogether(older, func(b *bourse.Broker) error {
		return b.Publish(c.ctx, bourse.Message{Exchange: c.x, RoutingKey: "old.a", Mandatory: true})
	}), len(older))
	c.matches(older)
	require.Equal(c, toNewer, c.startTogether(newer, func(b *bourse.Broker) error {
		if _, err := b.Enqueue(c.ctx, c.q, bourse.Message{}); err == nil {
			return fmt.Errorf("queue %q is not full", c.q)
		}
		return b.CheckContext(c.ctx, newer...)
	}))
	c.matches(newer)
}
