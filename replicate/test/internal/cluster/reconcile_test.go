package cluster

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// Goal: a node's outdated view of the declarations does not decide what Reconcile does. Method: a node whose metadata group is blocked, and
// a change that comes between a call's read of the declarations and its command.
func TestReconcileAtANodeThatLags(t *testing.T) { simulate(t, testReconcileAtANodeThatLags) }

func testReconcileAtANodeThatLags(t *testing.T) {
	b, c := startMeddled(t)
	q, prune := bourse.Queue{Name: c.q}, bourse.ReconcileOptions{Prune: true}
	for range c.all {
		c.declare(q) // all have joined
	}
	until(t, "the first node leads", func() bool { b.moveLeadersTo(1, 1); return inspect.Stats(c, b.at(2)).Cluster.Leader == 1 })
	goOn := b.blockApply(2, 1)
	defer goOn()
	c.ok(b.at(0).Update(c.ctx, bourse.Queue{Name: c.q, MaxRetries: 1}))
	for _, opts := range []bourse.ReconcileOptions{{DryRun: true}, prune} {
		_, err := b.at(2).Reconcile(c.shortContext(), opts, q)
		c.is(err, context.DeadlineExceeded)
	}
	goOn()

	var done atomic.Bool
	between := func(_ uint64, cmd []byte) bool {
		if model.CommandKind(cmd[0]) == model.CmdReconcile && !done.Swap(true) {
			c.ok(b.at(1).Declare(c.ctx, bourse.Schedule{Name: "late", Every: time.Hour}))
		}
		return false
	}
	b.drops.Store(&between)
	changes, err := b.at(2).Reconcile(c.ctx, prune, q)
	c.ok(err)
	if len(changes) != 2 || changes[0].Fields[0].Have != "1" || changes[1].String() != `remove schedule "late"` {
		t.Errorf("the changes are %v", changes)
	}
}
