package cluster

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/compaction"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// Goal: bodies take space in the log only while they are needed, and corrupt ones are noticed. Method: the sizes of a cluster's logs are
// measured.

// Bodies stay in the log, and are in no snapshot. A queue that is empty and idle keeps next to nothing.
func TestBodiesStayInTheLogUntilFreed(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, testBodiesStayInTheLogUntilFreed)
}

func testBodiesStayInTheLogUntilFreed(t *testing.T) {
	b := startBrokers(t)
	l, size := &backlog{callers: newCallers(t, b.all...), b: b}, int64(0)
	l.declare(bourse.Queue{Name: l.q})
	l.add(0, 8000)
	l.compactLogs()
	for i := range l.n {
		size += int64(len(bodyOf(i)))
	}
	for i, n := range b.nodes {
		l.verifyAt(i)
		for _, log := range partsOf(n).groups.AllHosted() {
			l.equal("true", log.Replica().SnapshotBytes() < size/20)
		}
		l.equal("true", partsOf(n).host.LogStore().Stats().LiveBytes > size)
	}
	_, err := l.next().Purge(l.ctx, l.q)
	l.ok(err)
	for _, n := range b.nodes {
		until(t, "the space is given back", func() bool { return partsOf(n).host.LogStore().Stats().LiveBytes < 2*compaction.IdleLogBytes })
	}
}

// Corruption that is found while the node runs stops it permanently, unless Config.KeepDamaged is set.
func TestCorruptionWhileRunning(t *testing.T) { simulate(t, testCorruptionWhileRunning) }

func testCorruptionWhileRunning(t *testing.T) {
	c, l := newCluster(t), newCallers(t)
	c.cfgs[0].CacheBytes = -1
	c.cfgs[1].CacheBytes = -1
	c.cfgs[1].KeepDamaged = true
	c.cfgs[0].OnFailure = func(error) {}
	l.ok(c.start())
	for i, want := range []error{replicate.ErrDamaged, nil} {
		n := c.nodes[i]
		var blocks []raftlog.Block
		for range 4 {
			put, err := partsOf(n).host.LogStore().Put(1, bytes.Repeat([]byte("x"), 300<<10))
			blocks = append(blocks, put...)
			l.ok(err)
		}
		f, err := os.OpenFile(filepath.Join(partsOf(n).cfg.Dir, datadir.LogFolder, "0000000000000001.log"), os.O_WRONLY, 0)
		l.ok(err)
		_, err = f.WriteAt([]byte("y"), 10_000)
		l.ok(errors.Join(err, f.Close()))
		_, err = partsOf(n).host.LogStore().Read(blocks[0], nil)
		l.is(datadir.StoreError(err), replicate.ErrDamaged)
		l.is(direct.PartsOf(n).Disk.Failure(), want)
		l.equal("true", datadir.Exists(partsOf(n).cfg.Dir, datadir.DamagedFile) == (want != nil))
	}
}
