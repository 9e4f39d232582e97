package crossing

import (
	"bytes"
	"compress/gzip"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/storage"
)

// Goal: a restored broker takes nothing that was issued after its backup for its own. Method: RunRestores, and single cases for the rest.

func restored(t *testing.T, archive []byte) (dir string) {
	dir = filepath.Join(t.TempDir(), "restored")
	require.NoError(t, bourse.Restore(dir, bytes.NewReader(archive)))
	return dir
}

func backupOf(t *testing.T, b *bourse.Broker) []byte {
	var archive bytes.Buffer
	require.NoError(t, b.Backup(t.Context(), &archive))
	return archive.Bytes()
}

func openMem(t *testing.T, fs storage.FS, ds ...bourse.Declaration) *bourse.Broker {
	return brokertest.Open(t, bourse.Options{Engine: brokertest.OnFS(t, fs)}, ds...)
}

func TestRestoresIssueNoNumberTwice(t *testing.T) {
	run := func(t *testing.T) {
		RunRestores(t, openMem(t, new(storage.MemFS)), func(archive []byte) *bourse.Broker {
			fs := new(storage.MemFS)
			require.NoError(t, storage.Restore(fs, "data", bytes.NewReader(archive)))
			return openMem(t, fs)
		})
	}
	t.Run("real clock", run)
	t.Run("clock that stands still", func(t *testing.T) { synctest.Test(t, run) })
}

// nextSeq publishes a message to "q", and returns its locator.
func nextSeq(t *testing.T, b *bourse.Broker, m bourse.Message) bourse.Locator {
	mark, err := b.Mark(t.Context(), "q")
	require.NoError(t, err)
	m.RoutingKey = "q"
	require.NoError(t, b.Publish(t.Context(), m))
	return browseSince(t, b, "q", mark)[0]
}

// The skip happens once, and survives a power cut.
func TestARestoredDirectorySkipsOnce(t *testing.T) {
	archive := backupOf(t, openMem(t, new(storage.MemFS), bourse.Queue{Name: "q"}))
	fs := new(storage.MemFS)
	require.NoError(t, storage.Restore(fs, "data", bytes.NewReader(archive)))
	first := nextSeq(t, openMem(t, fs), bourse.Message{}).Seq
	require.Greater(t, first, uint64(1))
	require.Less(t, first, uint64(1<<53), "JSON holds it")
	require.Equal(t, first+1, nextSeq(t, openMem(t, brokertest.Crashed(fs)), bourse.Message{}).Seq)
}

func TestTheLocatorOfATransientMessageFindsNoOtherAfterARestart(t *testing.T) {
	fs := new(storage.MemFS)
	before := nextSeq(t, openMem(t, fs, bourse.Queue{Name: "q"}), bourse.Message{Transient: true})
	b := openMem(t, brokertest.Crashed(fs))
	now := nextSeq(t, b, bourse.Message{Transient: true})
	require.ErrorIs(t, b.Cancel(t.Context(), before), bourse.ErrNotFound)
	require.NoError(t, b.Cancel(t.Context(), now))
}

func TestCompressedBackups(t *testing.T) {
	b := openMem(t, new(storage.MemFS), bourse.Queue{Name: "q"})
	require.NoError(t, b.Publish(t.Context(), bourse.Message{RoutingKey: "q", Body: brokertest.Noise(1, 10_000)}))
	archive := backupOf(t, b)
	gzipped := brokertest.Gzip(t, archive)
	restore := func(archive []byte) error {
		return bourse.Restore(filepath.Join(t.TempDir(), "d"), bytes.NewReader(archive))
	}

	inParts := append(brokertest.Gzip(t, archive[:700]), brokertest.Gzip(t, archive[700:])...) // as bgzip and some uploaders write it
	require.Len(t, brokertest.Drain(t, brokertest.Open(t, bourse.Options{Dir: restored(t, inParts)}), "q"), 1)

	for i := 2; i < len(gzipped)-100; i += len(gzipped) / 8 {
		var corrupt *storage.BackupError
		require.ErrorAs(t, restore(gzipped[:i]), &corrupt, "cut at %d", i)
		changed := bytes.Clone(gzipped)
		changed[i] ^= 0x55
		if r, err := gzip.NewReader(bytes.NewReader(changed)); err == nil {
			if same, _ := io.ReadAll(r); bytes.HasPrefix(same, archive[:len(archive)-2048]) {
				continue // only padding has changed
			}
		}
		require.ErrorAs(t, restore(changed), &corrupt, "changed at %d", i)
	}

	for magic, remedy := range map[string]string{"\x28\xb5\x2f\xfd": "zstd -d", "\xfd7zXZ\x00": "xz -d", "BZh9": "bzip2 -d"} {
		err := restore([]byte(magic + strings.Repeat("x", 2000)))
		require.ErrorIs(t, err, bourse.ErrInvalid)
		require.ErrorContains(t, err, remedy)
		require.NotContains(t, err.Error(), "corrupt")
	}
}

func TestAStartOnAnEmptyDirectoryIsLogged(t *testing.T) {
	lines := func(dir string) int {
		var text bytes.Buffer
		b := brokertest.Open(t, bourse.Options{Dir: dir, Logger: slog.New(slog.NewTextHandler(&text, nil))})
		require.NoError(t, b.Close())
		return strings.Count(text.String(), "the directory was empty")
	}
	dir := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(dir, "lost+found"), 0o700))
	require.Equal(t, 1, lines(dir))
	require.Zero(t, lines(dir), "the second start")
	require.Zero(t, lines(""), "in memory")
	require.Zero(t, lines(restored(t, backupOf(t, openMem(t, new(storage.MemFS))))))
}
