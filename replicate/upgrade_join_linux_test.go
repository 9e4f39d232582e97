package replicate

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
)

// Four nodes keep three replicas of each group, so each queue has a node that reaches it through a proxy. While the releases are mixed,
// discovery, the member table, the layout and the proxy protocol therefore all cross from one release to the other.
func TestRollingUpgradeWithJoin(t *testing.T) {
	if *upgradeFrom == "" {
		t.Skip("needs -upgrade COMMIT, as in make compatible-cluster")
	}
	before, now, _ := buildReleases(t)
	u := &upgrading{T: t, confirmed: map[string]bool{}, done: map[string]bool{}}
	all := []int{1, 2, 3, 4}
	var addresses []string
	for range all {
		addresses = append(addresses, freeAddress(t))
	}
	dir := dataDir(t)
	for i, address := range addresses {
		u.cfgs = append(u.cfgs, Config{
			Dir: filepath.Join(dir, fmt.Sprint(i)), Listen: address, Advertise: address, Join: addresses, Expect: len(all), Replicas: 3,
			Secret: testSecret, SnapshotBytes: 1 << 20,
		})
	}
	for _, node := range all {
		u.start(node, before)
	}
	u.serve(all...)

	for _, node := range all {
		if node%2 == 0 {
			u.kill(node)
		} else {
			u.stop(node)
		}
		others := slices.Delete(slices.Clone(all), node-1, node)
		u.serve(others...)
		u.start(node, now)
		u.serve(all...)
	}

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
		t.Logf("%d messages were confirmed, and none is lost", len(u.confirmed))
		return true
	})
}
