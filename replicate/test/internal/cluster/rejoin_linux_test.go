package cluster

import (
	"os"
	"testing"
)

// A volume is lost in the middle of an upgrade, so the only members that can admit the node run the earlier release.
func TestClusterUpgradeWithLostVolume(t *testing.T) {
	if *upgradeFrom == "" {
		t.Skip("needs -upgrade COMMIT, as in .ci/check compatible")
	}
	before, now, _ := buildReleases(t)
	u := &upgrading{T: t, cfgs: newCluster(t).cfgs, confirmed: map[string]bool{}, done: map[string]bool{}}
	for node := 1; node <= 3; node++ {
		u.start(node, before)
	}
	u.serve(1, 2, 3)
	u.kill(1)
	u.ok(os.RemoveAll(u.cfgs[0].Dir))
	u.start(1, now)
	u.serve(1, 2, 3)
	for node := 2; node <= 3; node++ {
		u.kill(node)
		u.serve(1, 5-node)
		u.start(node, now)
		u.serve(1, 2, 3)
	}
	u.upgraded(1)
	for node := 1; node <= 3; node++ {
		u.answers(node, "drain", "<nil>")
	}
	u.until("all confirmed messages are handled", func() bool {
		for id := range u.confirmed {
			if !u.done[id] {
				return false
			}
		}
		return true
	})
}
