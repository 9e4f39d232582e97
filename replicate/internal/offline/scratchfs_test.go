package offline

import (
	"bytes"
	"os"
	"testing"

	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/storage"
)

// The bodies of a received snapshot are put into the log of the stopped node. They end up neither in its directory nor in memory.
func TestScratchFilesGoToDisk(t *testing.T) {
	t.Parallel()
	c, dir, files := testkit.Check(t), t.TempDir(), newScratchFS()
	store, err := raftlog.Open(dir, raftlog.Options{Storage: storage.Options{FS: files, SegmentBytes: 4 << 10, CacheBytes: -1}})
	c.OK(err)
	var blocks []raftlog.Block
	for i := range 20 * scratchInMemory {
		put, err := store.Put(1, bytes.Repeat([]byte{byte(i)}, 1000))
		c.OK(err)
		blocks = append(blocks, put...)
	}
	content := func(record []byte) []byte {
		b, _ := raftlog.Content(record)
		return b
	}
	for i, b := range blocks {
		record, err := store.Read(b, nil)
		c.Equal("true <nil>", bytes.Equal(content(record), bytes.Repeat([]byte{byte(i)}, 1000)), err)
	}
	c.OK(store.Close())
	c.Equal("true", len(files.onDisk) > 3*scratchInMemory)
	c.OK(files.Close())
	left, err := os.ReadDir(dir)
	c.Equal("[] <nil> false", left, err, datadir.Exists(files.dir))
}
