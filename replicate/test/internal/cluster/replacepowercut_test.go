package cluster

import (
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/storage"
)

// Goal: the members that Replace has set survive a crash, also in groups that write nothing afterwards. Method: right after node 3 is
// replaced, the other two lose power. Then only one of them comes back, and must form a majority with the new node.
func TestMajorityAfterReplaceAndPowerCut(t *testing.T) {
	t.Parallel()
	for back, name := range []string{"the leader returns", "the follower returns"} {
		simulateCase(t, name, func(t *testing.T) {
			c := newCluster(t)
			var power sync.RWMutex
			disks := []*storage.MemFS{{}, {}}
			c.log = func(i int, o *raftlog.Options) {
				if i < len(disks) {
					benchMust(os.MkdirAll(filepath.Join(c.cfgs[i].Dir, datadir.LogFolder), 0o700))
					o.Storage.FS = &storage.FaultFS{FS: disks[i], Rule: func(string, string, int) error {
						power.RLock()
						defer power.RUnlock()
						return nil
					}}
				}
			}
			l := newBacklog(t, c)
			l.add(0, 5)
			c.moveLeadersTo(1, uint64(len(partsOf(c.nodes[0]).groups.AllHosted())))
			l.stop(2)
			l.ok(replicate.Replace(ctxOf(t), c.cfgs[2]))
			power.Lock()
			for i := range disks {
				disks[i] = disks[i].Crash(storage.CrashLost, nil)
			}
			power.Unlock()
			together(2, func(i int) { l.b.drop(i)() })

			c.nodes[back] = nil // start leaves the other one down
			l.ok(c.start())
			c.nodes[1-back] = nil
			together(3, func(i int) {
				if n := c.nodes[i]; n != nil {
					var err error
					l.b.all[i], err = bourse.NewBroker(ctxOf(t), bourse.Options{Engine: n})
					if err != nil {
						t.Errorf("open broker %d: %v", i+1, err)
					}
				}
			})
			if t.Failed() {
				t.FailNow()
			}
			l.add(back, 1)
			l.verifyAt(2)
		})
	}
}
