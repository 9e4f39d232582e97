package cluster

import (
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/test/simnet"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// machineRoom is a cluster whose nodes each have a machine of their own, so that a test can cut single links and kill single processes.
// Leaders stay where the test puts them.
type machineRoom struct {
	*cluster
	t         *testing.T
	network   *testkit.Network
	processes sync.Map // by address, the *simnet.Host of the latest start
}

func newMachineRoom(t *testing.T, nodes, voters int) *machineRoom {
	r := &machineRoom{cluster: newJoinCluster(t, nodes, voters), t: t, network: testkit.NetworkOf(t)}
	for i := range r.base.Join {
		r.base.Join[i] = fmt.Sprintf("127.0.0.%d:7000", i+2)
	}
	r.base.KeepLeaders = true
	r.prepare = func(cfg *replicate.Config) {
		process := r.network.Host(netip.MustParseAddrPort(cfg.Listen).Addr())
		r.processes.Store(cfg.Listen, process)
		seamsIn(cfg).Dial = process.Dial
		seamsIn(cfg).Listen = process.Listen
	}
	return r
}

func (r *machineRoom) processOf(in *instance) *simnet.Host {
	process, _ := r.processes.Load(in.cfg.Listen)
	return process.(*simnet.Host)
}

// crash kills the process of an instance, and returns the configuration for its next start.
func (r *machineRoom) crash(in *instance) replicate.Config {
	synctest.Wait()
	r.processOf(in).Kill()
	return in.kill(r.t)
}

// keepLinks cuts all links except those between the given pairs.
func (r *machineRoom) keepLinks(pairs ...[2]*instance) {
	r.t.Cleanup(r.network.Heal) // first of all, since closing a consumer may wait for its queue
	for _, from := range r.instances {
		for _, to := range r.instances {
			if from != to && !slices.Contains(pairs, [2]*instance{from, to}) && !slices.Contains(pairs, [2]*instance{to, from}) {
				r.network.Cut(r.processOf(from).IP(), r.processOf(to).IP())
			}
		}
	}
}

// lead makes an instance the leader of a Raft group.
func (r *machineRoom) lead(in *instance, group uint64) {
	r.t.Helper()
	until(r.t, fmt.Sprint(in.cfg.Listen, " leads group ", group), func() bool {
		for _, other := range r.instances {
			if other != in && other.node.Leader(group) == other.node.Node() {
				_ = other.node.MoveLeader(group, in.node.Node())
				passes(10 * r.base.RTT)
			}
		}
		return in.node.Leader(group) == in.node.Node()
	})
}

// groupOf returns the Raft group of a queue.
func (r *machineRoom) groupOf(queue string) uint64 {
	r.t.Helper()
	return r.statsOf(r.instances[0], queue, func(s bourse.QueueStats) bool { return s.Leader != 0 }).Shard
}
