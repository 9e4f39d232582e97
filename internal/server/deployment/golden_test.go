package deployment

// Goal: every later release restores the backups of 3b12fdf3. Method: testdata has one of a single broker, and one with three virtual
// hosts. Each broker had goldenQueue with a finished job, an unacked message and the rest of goldenMessages. They are never rewritten.

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

var (
	goldenBackups = map[string][]string{"backup.tar.gz": {"/"}, "backup-vhosts.tar.gz": {"/", "shop", "Mail/EU"}}
	goldenQueue   = bourse.Queue{Name: "jobs", MaxRetries: 7, Status: bourse.StatusMemory{Window: time.Hour}}
)

// goldenMessages is in the order of delivery.
func goldenMessages(vhost string) []bourse.Message {
	return []bourse.Message{
		{RoutingKey: "jobs", ID: "unacked", Body: []byte(vhost), Headers: map[string]any{"n": int64(1)}},
		{RoutingKey: "jobs", ID: "grouped", Body: []byte(vhost), GroupID: "g", Properties: []byte{1, 0, 0}},
		{RoutingKey: "jobs", ID: "compressed", Body: bytes.Repeat([]byte(vhost+" compresses well"), 400)},
	}
}

func openGolden(t *testing.T, dir string) *bourse.Broker {
	clock := bourse.NewTestClock(time.Date(2026, 6, 1, 12, 0, 0, 0, time.UTC))
	engine, err := bourse.NewLocalEngine(dir, bourse.LocalOptions{SegmentBytes: 64 << 10})
	require.NoError(t, err)
	b, err := bourse.NewBroker(t.Context(), bourse.Options{Engine: engine, Clock: clock})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	return b
}

func TestGoldenBackups(t *testing.T) {
	for file, vhosts := range goldenBackups {
		t.Run(file, func(t *testing.T) {
			zipped, err := os.ReadFile(filepath.Join("testdata", file))
			require.NoError(t, err)
			dir := t.TempDir()
			require.NoError(t, Restore(dir, bytes.NewReader(zipped)))
			others, err := Directories(dir)
			require.NoError(t, err)
			require.Len(t, others, len(vhosts)-1)
			for _, vhost := range vhosts {
				b := openGolden(t, DirOf(dir, vhost))
				mark, err := b.Mark(t.Context(), "jobs")
				require.NoError(t, err)
				require.Greater(t, mark.Seq, uint64(1<<32), "the numbers that may have followed the backup are skipped")
				drainGolden(t, b, vhost)
			}
		})
	}
}

func drainGolden(t *testing.T, b *bourse.Broker, vhost string) {
	ctx := t.Context()
	require.NoError(t, b.Declare(ctx, goldenQueue), "the settings differ")
	status, err := b.Status(ctx, "jobs", "finished")
	require.NoError(t, err)
	require.EqualValues(t, "done", status.State)
	for _, want := range goldenMessages(vhost) {
		d, err := b.Get(ctx, "jobs")
		require.NoError(t, err)
		require.Equal(t, want, d.Message)
		require.NoError(t, d.AckSync(ctx))
	}
	_, err = b.Get(ctx, "jobs")
	require.ErrorIs(t, err, bourse.ErrEmpty)
}
