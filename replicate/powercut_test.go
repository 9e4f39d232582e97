package replicate

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/storage"
)

// Goal: all nodes lose power at the same moment, elect again, and have all that was confirmed. Method: their logs are on file systems in
// memory, which lose or tear what was not fsynced. In the later rounds the fsyncs are slow, so the nodes pace their proposals, and the cut
// finds fsyncs under way.
func TestPowerCutOfAllNodes(t *testing.T) { simulate(t, testPowerCutOfAllNodes) }

func testPowerCutOfAllNodes(t *testing.T) {
	c, rnd := newCluster(t), rand.New(rand.NewPCG(1, 2))
	var power sync.RWMutex
	var slow atomic.Bool
	disks := []*storage.MemFS{{}, {}, {}}
	c.log = func(i int, o *raftlog.Options) {
		benchMust(os.MkdirAll(filepath.Join(c.cfgs[i].Dir, datadir.LogFolder), 0o700))
		o.Storage.SegmentBytes = 64 << 10
		o.CheckpointBytes = 128 << 10
		o.Storage.FS = &storage.FaultFS{FS: disks[i], Rule: func(op, _ string, _ int) error {
			if op == "sync" && slow.Load() {
				<-time.After(slowFsync)
			}
			power.RLock()
			defer power.RUnlock()
			return nil
		}}
	}
	l := newBacklog(t, c)
	for round := range sized(4, 12) {
		if round >= sized(2, 6) {
			slow.Store(true)
			for range 40 {
				l.add(round%3, 1)
			}
		}
		l.add(round%3, 200)
		for i := range 100 {
			l.b.at(round%3).PublishAsync(l.ctx, bourse.Message{RoutingKey: bourse.ParkingQueue, ID: fmt.Sprint(i), Body: bodyOf(i)})
		}
		l.add(round%3, 1)
		power.Lock()
		for i := range disks {
			disks[i] = disks[i].Crash([]storage.CrashMode{storage.CrashLost, storage.CrashRandom, storage.CrashTorn}[round%3], rnd.IntN)
		}
		power.Unlock()
		slow.Store(false)
		together(3, func(i int) { l.b.drop(i)() })
		clear(c.nodes)
		l.ok(l.resume())
		for i := range 3 {
			l.verifyAt(i)
		}
	}
}
