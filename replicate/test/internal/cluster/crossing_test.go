package cluster

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/crossing"
	"github.com/boursemq/bourse/replicate"
)

// Goal: messages are the same after an import into a cluster, after a detour through its Raft groups, and after an export to a single
// process. Method: package crossing, with one half of each detour on either side.

func lastingDetours() []crossing.Detour {
	return slices.DeleteFunc(slices.Clone(crossing.Detours), func(d crossing.Detour) bool { return d.Transient })
}

// migration has the moves between a single process and a cluster.
type migration struct {
	t   *testing.T
	dir string // of the single process
}

func (m *migration) toCluster(b *bourse.Broker) *bourse.Broker {
	l, cfg := newCallers(m.t), loneConfig(m.t)
	l.ok(b.Close())
	l.ok(replicate.Import(l.ctx, cfg, m.dir))
	return openImported(m.t, cfg)
}

func (m *migration) toSingle(b *bourse.Broker) *bourse.Broker {
	l := newCallers(m.t)
	var archive bytes.Buffer
	l.ok(b.Backup(l.ctx, &archive))
	l.ok(b.Close())
	m.dir = filepath.Join(dataDir(m.t), "exported")
	l.ok(bourse.Restore(m.dir, &archive))
	return openSingle(m.t, m.dir, nil)
}

func TestCrossingImportAndExport(t *testing.T) {
	simulate(t, func(t *testing.T) {
		m := &migration{t: t, dir: filepath.Join(dataDir(t), "single")}
		crossing.Run(t, openSingle(t, m.dir, nil), lastingDetours(), m.toCluster, m.toSingle)
	})
}

func TestRestoredClustersIssueNoNumberTwice(t *testing.T) {
	simulate(t, func(t *testing.T) {
		l := newCallers(t)
		crossing.RunRestores(t, openImported(t, loneConfig(t)), func(archive []byte) *bourse.Broker {
			cfg := loneConfig(t)
			l.ok(replicate.Restore(l.ctx, cfg, bytes.NewReader(archive)))
			return openImported(t, cfg)
		})
	})
}

func TestImportedClustersIssueNoNumberTwice(t *testing.T) {
	simulate(t, func(t *testing.T) {
		l := newCallers(t)
		crossing.RunRestores(t, openSingle(t, filepath.Join(dataDir(t), "single"), nil), func(archive []byte) *bourse.Broker {
			dir, cfg := filepath.Join(dataDir(t), "copy"), loneConfig(t)
			l.ok(bourse.Restore(dir, bytes.NewReader(archive)))
			l.ok(os.Remove(filepath.Join(dir, "BACKUP"))) // it is now like a copy of the original directory
			l.ok(replicate.Import(l.ctx, cfg, dir))
			return openImported(t, cfg)
		})
	})
}

func TestCrossingExportAndImport(t *testing.T) {
	simulate(t, func(t *testing.T) {
		m := &migration{t: t}
		crossing.Run(t, openImported(t, loneConfig(t)), lastingDetours(), m.toSingle, m.toCluster)
	})
}
