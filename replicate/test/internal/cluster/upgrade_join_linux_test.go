package cluster

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"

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
