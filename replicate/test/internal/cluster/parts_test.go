package cluster

import (
	"fmt"

	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/bootstrap"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/compaction"
	"github.com/boursemq/bourse/replicate/internal/discovery"
	"github.com/boursemq/bourse/replicate/internal/diskspace"
	"github.com/boursemq/bourse/replicate/internal/features"
	"github.com/boursemq/bourse/replicate/internal/fencing"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/health"
	"github.com/boursemq/bourse/replicate/internal/leaders"
	"github.com/boursemq/bourse/replicate/internal/members"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/rebalance"
	"github.com/boursemq/bourse/replicate/internal/seam"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// parts has the insides of a node, for the tests that check or cause what its API cannot. The names are those of the fields of Node.
type parts struct {
	cfg      *replicate.Config // with its defaults
	timeouts timing.Timeouts
	handler  transport.Handler

	stopper     *stopper.Stopper
	suspends    *timing.SuspendMeter
	problems    *problems.List
	peers       *peers.Table
	cluster     *clustermap.Map
	host        *rafthost.Host
	features    *features.Negotiator
	identity    *fencing.Tracker
	transport   *transport.Transport
	space       *diskspace.Monitor
	compaction  *compaction.Compactor
	groups      *group.Registry
	health      *health.Monitor
	failover    *leaders.Failover
	tables      *members.Tables
	coordinator *members.Coordinator
	departure   *members.Departure
	arbiter     *discovery.Arbiter
	reconciler  *rebalance.Reconciler
	starter     *bootstrap.Starter
}

func partsOf(n *replicate.Node) parts {
	all := seam.Parts(n)
	var p parts
	findPart(all, &p.cfg)
	findPart(all, &p.handler)
	findPart(all, &p.stopper)
	findPart(all, &p.suspends)
	findPart(all, &p.problems)
	findPart(all, &p.peers)
	findPart(all, &p.cluster)
	findPart(all, &p.host)
	findPart(all, &p.features)
	findPart(all, &p.identity)
	findPart(all, &p.transport)
	findPart(all, &p.space)
	findPart(all, &p.compaction)
	findPart(all, &p.groups)
	findPart(all, &p.health)
	findPart(all, &p.failover)
	findPart(all, &p.tables)
	findPart(all, &p.coordinator)
	findPart(all, &p.departure)
	findPart(all, &p.arbiter)
	findPart(all, &p.reconciler)
	findPart(all, &p.starter)
	p.timeouts = timing.Timeouts{RTT: p.cfg.RTT}
	return p
}

// seamsIn returns the seams of a Config, for a test to set.
func seamsIn(cfg *replicate.Config) *seam.Seams { return seam.Of(cfg) }

// findPart sets part to the element of all that has its type.
func findPart[T any](all []any, part *T) {
	for _, candidate := range all {
		if found, ok := candidate.(T); ok {
			*part = found
			return
		}
	}
	panic(fmt.Sprintf("seam.Parts returns no %T: add it in replicate/seams.go", *part))
}
