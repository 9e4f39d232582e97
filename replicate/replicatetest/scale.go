package replicatetest

import (
	"context"
	"errors"
	"os"

	"github.com/boursemq/bourse"
)

// Add starts a further node with an empty directory, as a scale-up does, and returns its number. It waits as Restart does. The number of
// voters stays that of New, so the node is a spare unless a voter is missing.
func (c *Cluster) Add() int {
	c.tb.Helper()
	c.start(c.newNode())
	c.awaitReady()
	return len(c.nodes) - 1
}

// Remove stops node i for good, as a scale-down does: it calls Shutdown, unless the node is down already. The other nodes keep their
// numbers.
//
// So that the test need not wait for the cluster to give up on the node, Remove then calls Broker.RemoveNode. It returns when the node is
// no member any more, and a spare has taken its place if there is one. That needs a majority of the voters.
func (c *Cluster) Remove(i int) {
	c.tb.Helper()
	n := c.node(i)
	n.removed = true
	ctx, cancel := context.WithTimeout(c.tb.Context(), readyTimeout)
	defer cancel()
	if p := n.latest.Load(); !p.awaitKill() {
		if err := p.broker.Shutdown(ctx); err != nil {
			c.tb.Logf("replicatetest: stop %s: %v", n.config.Name, err)
		}
	}
	live := c.live()
	if !c.canBeReady(live) {
		c.tb.Fatalf("replicatetest: Remove(%d): the other nodes have no majority", i)
	}
	c.await(func() string {
		for _, p := range live {
			for _, m := range p.engine.Report().Members {
				if m.Name != n.config.Name {
					continue
				}
				if err := p.broker.RemoveNode(ctx, m.Node); err != nil && !errors.Is(err, bourse.ErrNotFound) {
					return err.Error()
				}
				return m.Name + " is still a member: " + m.Change
			}
		}
		return c.whyNotReady()
	})
}

// Wipe stops node i as Stop does, and empties its directory, as the loss of a volume does. After Restart the node is a new member. It
// replaces the old one of its name when that has been down for its lease of 10 seconds, and Restart waits for that.
func (c *Cluster) Wipe(i int) {
	c.tb.Helper()
	c.Stop(i)
	if err := os.RemoveAll(c.node(i).config.Dir); err != nil {
		c.tb.Fatalf("replicatetest: Wipe(%d): %v", i, err)
	}
}
