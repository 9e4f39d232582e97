package cluster

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"
	"github.com/lni/dragonboat/v4/config"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/seam"
)

// controls let a test change a node while it runs. The fixture puts them behind the seams of each node that it starts.
type controls struct {
	mu            sync.Mutex
	propose       func(next seam.ProposeFunc) seam.ProposeFunc
	replicaConfig func(*config.Config)
	features      []engine.Feature

	slept       atomic.Int64 // for how long the machine was suspended
	noFailover  atomic.Bool
	noBalancing atomic.Bool
	deaf        atomic.Bool

	elected sync.Map // by group, the term and the leader that Dragonboat has last reported
}

// controlled has the controls of each *Node that a fixture has started.
var controlled sync.Map

func controlsOf(n *replicate.Node) *controls {
	found, _ := controlled.Load(n)
	return found.(*controls)
}

// control changes the controls of a node.
func control(n *replicate.Node, change func(*controls)) {
	c := controlsOf(n)
	c.mu.Lock()
	defer c.mu.Unlock()
	change(c)
}

// readControl returns a field of c that mu guards.
func readControl[T any](c *controls, field *T) T {
	c.mu.Lock()
	defer c.mu.Unlock()
	return *field
}

// installControls returns controls that change nothing yet, and puts them behind seams.
func installControls(seams *seam.Seams) *controls {
	c := &controls{
		propose:       func(next seam.ProposeFunc) seam.ProposeFunc { return next },
		replicaConfig: func(*config.Config) {},
		features:      engine.Features(),
	}
	seams.ReplicaConfig = func(settings *config.Config) { readControl(c, &c.replicaConfig)(settings) }
	seams.Features = func() []engine.Feature { return readControl(c, &c.features) }
	seams.Suspended = func() time.Duration { return time.Duration(c.slept.Load()) }
	seams.Elected = func(group, term, leader uint64) { c.elected.Store(group, [2]uint64{term, leader}) }
	seams.Deaf = c.deaf.Load
	seams.NoFailover = c.noFailover.Load
	seams.NoBalancing = c.noBalancing.Load
	seams.Propose = func(next seam.ProposeFunc) seam.ProposeFunc {
		return func(s *client.Session, entry []byte, timeout time.Duration) (*dragonboat.RequestState, error) {
			return readControl(c, &c.propose)(next)(s, entry, timeout)
		}
	}
	return c
}

// interceptProposals makes the logs of a node propose through f.
func interceptProposals(n *replicate.Node, f seam.ProposeFunc) {
	control(n, func(c *controls) { c.propose = func(seam.ProposeFunc) seam.ProposeFunc { return f } })
}
