package cluster

import (
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
)

// Goal: a byte limit that a member of an earlier release would apply to headers waits for that member, and then spares the backlog.
func TestByteLimitWaitsForTheLastMember(t *testing.T) {
	simulate(t, func(t *testing.T) {
		_, c, upgrade := startWithout(t, engine.FeatureTaggedState)
		c.declare(bourse.Queue{Name: c.q}, bourse.Queue{Name: c.r})
		c.put(to(c.q), "a b c")
		limited := bourse.Queue{Name: c.r, StrictLimits: true, MaxBytes: 10, Overflow: bourse.DropHead}
		c.ok(c.next().Update(c.ctx, limited))
		limited.Name = c.q
		c.equal("[3]", c.heldBackBy(c.next().Update(c.ctx, limited)))
		roomy := limited
		roomy.MaxBytes = 1000
		c.ok(c.next().Update(c.ctx, roomy))
		c.equal("[3]", c.heldBackBy(c.next().Update(c.ctx, limited)))
		_, err := c.next().Reconcile(c.ctx, bourse.ReconcileOptions{}, limited)
		c.equal("[3]", c.heldBackBy(err))

		upgrade()
		c.ok(c.next().Update(c.ctx, limited))
		stats, err := c.next().CurrentStats(c.ctx, c.q)
		c.equal("3 <nil>", stats.Ready, err)
	})
}
