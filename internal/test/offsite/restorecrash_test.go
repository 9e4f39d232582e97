package offsite_test

import (
	"io/fs"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// A killed process leaves files that the next one sees, although they are not durable. So the second start must not rely on them.
func TestPowerCutAfterAKilledRestore(t *testing.T) {
	testenv.NotQuick(t)
	inBubble(t, true, func(t *testing.T, h *host) {
		h.start("a").stop()
		d := newDice(1, 0)
		kill := []storage.CrashMode{storage.CrashKilled}
		cuts := []storage.CrashMode{storage.CrashLost, storage.CrashRandom, storage.CrashRandom, storage.CrashRandom}
		restore := func(disk storage.FS) error {
			return bourse.RestoreBucket(ctx, dataDir, on(small, h.bucket, disk), latest)
		}
		attempt := func(disk storage.FS) {
			if err := restore(disk); err != nil {
				require.ErrorContains(t, err, "has the data of a broker")
			}
		}
		for _, initial := range []*storage.MemFS{new(storage.MemFS), interruptedCreation(t)} {
			for _, killed := range crashesOf(initial, kill, d, attempt) {
				for _, cut := range crashesOf(killed, cuts, d, attempt) {
					attempt(cut)
					require.NoError(t, readDisk(cut, func(b *bourse.Broker) error {
						ids, err := jobsIn(b, "kept")
						require.Equal(t, []string{"a"}, ids)
						return err
					}))
				}
			}
		}
	})
}

// crashesOf calls f, and returns what a crash in each mode leaves of the disk before each fsync.
func crashesOf(disk *storage.MemFS, modes []storage.CrashMode, d *dice, f func(storage.FS)) (images []*storage.MemFS) {
	f(&storage.FaultFS{FS: disk, Rule: func(op, _ string, _ int) error {
		if op == "sync" || op == "syncdir" {
			for _, mode := range modes {
				images = append(images, disk.Crash(mode, d.intN))
			}
		}
		return nil
	}})
	return images
}

// interruptedCreation returns a disk on which the first start has ended before it wrote FORMAT.
func interruptedCreation(t *testing.T) *storage.MemFS {
	disk := new(storage.MemFS)
	files := &storage.FaultFS{FS: disk, Rule: func(op, _ string, _ int) error {
		if op == "rename" && len(filesIn(t, disk, dataDir)) > 1 {
			return bourse.ErrStorage
		}
		return nil
	}}
	require.Error(t, readDisk(files, nil))
	require.NotContains(t, filesIn(t, disk, dataDir), "FORMAT")
	return disk.Crash(storage.CrashKept, nil)
}

// Only FORMAT is missing, so the directory can be repaired, and the bucket may lack its last jobs.
func TestRestoreKeepsALoneSegment(t *testing.T) {
	inBubble(t, true, func(t *testing.T, h *host) {
		h.start("a").stop()
		next := h.another()
		next.withoutBucket(func() { next.send("b") })
		for name := range filesIn(t, next.disk, dataDir) {
			if name != "0000000000000001.log" {
				require.NoError(t, next.disk.Remove(dataDir+"/"+name))
			}
		}
		files := filesIn(t, next.disk, dataDir)
		require.Len(t, files, 1)
		require.ErrorIs(t, next.restore(latest), fs.ErrExist)
		require.ErrorIs(t, next.open(), bourse.ErrForeignDir)
		require.Equal(t, files, filesIn(t, next.disk, dataDir))
	})
}
