package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate"
)

// Four nodes keep three replicas of each group, so each queue has a node that reaches it through a proxy. While the releases are mixed,
// discovery, the member table, the layout and the proxy protocol therefore all cross from one release to the other.
func TestRollingUpgradeWithJoin(t *testing.T) {
	if *upgradeFrom == "" {
		t.Skip("needs -upgrade COMMIT, as in .ci/check compatible")
	}
	before, now, _ := buildReleases(t)
	u, all := startJoining(t, before)
	for _, node := range all {
		u.swap(node, now)
	}
	u.finish(all)
}

// With Config.HoldFeatures, a deploy that has reached every node can be rolled back. Meanwhile the new release has written logs and
// snapshots on all nodes, and a whole directory on one. The earlier release must also read the bodies and values that no worker needs.
func TestRollbackWithHeldFeatures(t *testing.T) {
	if *upgradeFrom == "" {
		t.Skip("needs -upgrade COMMIT, as in .ci/check compatible")
	}
	before, now, added := buildReleases(t)
	u, all := startJoining(t, before)
	for _, node := range all {
		u.cfgs[node-1].HoldFeatures = true // a release without the field ignores it
		u.swap(node, now)
	}
	u.stop(4)
	u.ok(os.RemoveAll(u.cfgs[3].Dir))
	u.start(4, now)
	u.serve(all...)
	for _, node := range all { // the empty node has replaced the member that it was
		u.answers(node, "members", "[up voter up voter up voter up voter]")
	}
	snapshots := func(node int) []string {
		found, err := filepath.Glob(filepath.Join(u.cfgs[node-1].Dir, "*", "*", "snapshot-part-*", "*", "snapshot-*"))
		u.ok(err)
		return found
	}
	for _, node := range all {
		old := snapshots(node)
		written := func() bool {
			return slices.ContainsFunc(snapshots(node), func(s string) bool { return !slices.Contains(old, s) })
		}
		u.until(fmt.Sprintf("node %d has written a snapshot", node), written)
	}
	for _, node := range all[:2] { // also the groups with little traffic get a snapshot; the other nodes keep their logs
		u.answers(node, "compact", "<nil>")
	}
	known := engine.Features()[:len(engine.Features())-len(added)]
	for _, node := range all {
		u.answers(node, "features", fmt.Sprint(known))
		if len(added) > 0 {
			u.until("the hold is reported", func() bool { return u.nodes[node-1].said("new features are held") })
		}
	}

	for _, node := range all {
		u.swap(node, before)
	}
	t.Log("all nodes run the earlier release again")
	for _, node := range all {
		u.answers(node, "read", "<nil>")
	}

	for _, node := range all {
		u.cfgs[node-1].HoldFeatures = false
		u.swap(node, now)
	}
	u.finish(all)
}

// startJoining starts four nodes with Config.Join, and returns their numbers.
func startJoining(t *testing.T, binary string) (*upgrading, []int) {
	u := &upgrading{T: t, confirmed: map[string]bool{}, done: map[string]bool{}}
	all := []int{1, 2, 3, 4}
	var addresses []string
	for range all {
		addresses = append(addresses, freeAddress(t))
	}
	dir := dataDir(t)
	for i, address := range addresses {
		u.cfgs = append(u.cfgs, replicate.Config{
			Dir: filepath.Join(dir, fmt.Sprint(i)), Listen: address, Advertise: address, Join: addresses, Expect: len(all), Replicas: 3,
			Secret: testSecret, SnapshotBytes: 1 << 20,
		})
	}
	for _, node := range all {
		u.start(node, binary)
	}
	u.serve(all...)
	return u, all
}

// swap kills or stops one of those nodes, and starts it from another binary.
func (u *upgrading) swap(node int, binary string) {
	u.Helper()
	all := []int{1, 2, 3, 4}
	if node%2 == 0 {
		u.kill(node)
	} else {
		u.stop(node)
	}
	u.serve(slices.Delete(slices.Clone(all), node-1, node)...)
	u.start(node, binary)
	u.serve(all...)
}

// finish checks that all features have started, and that no confirmed message is lost.
func (u *upgrading) finish(all []int) {
	u.Helper()
	for _, node := range all {
		u.upgraded(node)
		u.answers(node, "drain", "<nil>")
	}
	u.until("all confirmed messages are handled", func() bool {
		for id := range u.confirmed {
			if !u.done[id] {
				return false
			}
		}
		u.Logf("%d messages were confirmed, and none is lost", len(u.confirmed))
		return true
	})
}
