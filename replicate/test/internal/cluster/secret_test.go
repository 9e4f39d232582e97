package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

var weakSecret = "a" + strings.Repeat(" ", 30) + "b"

// refusesToForm waits until a node reports its weak secret, and for longer than a cluster takes to form.
func refusesToForm(t *testing.T, n *replicate.Node) {
	until(t, "the node names the secret", func() bool {
		return slices.ContainsFunc(partsOf(n).problems.All(), func(p problems.Problem) bool {
			return p.Kind == problems.Joining && strings.Contains(p.Text, "Config.Secret has 2 bytes")
		})
	})
	<-time.After(2 * partsOf(n).timeouts.Forming())
	require.False(t, partsOf(n).host.Running())
}

func TestAWeakSecretFormsNoCluster(t *testing.T) {
	simulateCase(t, "Join", func(t *testing.T) {
		c := newJoinCluster(t, 2, 2)
		c.base.InsecureLoopback = false
		c.base.Secret = weakSecret
		first := c.run(c.config(c.base.Join[0]))
		c.run(c.config(c.base.Join[1]))
		refusesToForm(t, first.node)
	})
	simulateCase(t, "Members", func(t *testing.T) {
		c := newCluster(t)
		c.noWait = true
		for i := range c.cfgs {
			c.cfgs[i].InsecureLoopback = false
			c.cfgs[i].Secret = weakSecret
		}
		c.ok(c.start())
		refusesToForm(t, c.nodes[0])
	})
}

// A rotation stands in for a cluster that was formed with the weak secret.
func TestAnEmptyNodeJoinsAClusterWithAWeakSecret(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newJoinCluster(t, 1, 1)
		c.base.InsecureLoopback = false
		c.base.Secret = testSecret
		first := c.form()[0]
		c.put(first, "jobs", 5)
		first.stop()
		first.cfg.Secret = weakSecret
		c.base.Secret = weakSecret
		first = c.run(first.cfg)
		second := c.run(c.config(""))
		c.await(1, first, second)
		c.take(second, "jobs", 5)
	})
}
