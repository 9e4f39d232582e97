package storage

import (
	"bytes"
	"io"
	"math/rand"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// Goal: after Scrub no file has a freed record, not even a spare or the unused end of a reused file. Method: random work with many spares,
// and a search of all bytes. The random work of the crash and fault tests also calls Scrub (app_test.go).
func TestScrub(t *testing.T) {
	for seed := range int64(8) {
		synctest.Test(t, func(t *testing.T) {
			fs, a := new(MemFS), newApp()
			require.NoError(t, a.open("log", Options{FS: fs, SegmentBytes: testSegment, Spare: 6}, nil))
			defer a.log.Close()
			if seed%2 == 0 { // Otherwise there are too few copies to overwrite the spares.
				require.NoError(t, a.work(rand.New(rand.NewSource(seed)), 150))
			}
			scattered(t, a, 600, 10+40*int(seed))
			synctest.Wait() // The preallocator reuses the files that the last checkpoint has freed.
			require.NoError(t, a.log.Scrub(t.Context(), nil, func() error { return a.writeCheckpoint(2) }))
			require.NoError(t, a.check())

			var all bytes.Buffer
			crashed := fs.Crash(CrashLost, nil)
			names, err := crashed.ReadDir("log")
			require.NoError(t, err)
			for _, name := range names {
				f, err := crashed.Open(filepath.Join("log", name))
				require.NoError(t, err)
				_, err = all.ReadFrom(io.NewSectionReader(f, 0, 1<<30))
				require.NoError(t, err)
			}
			for _, o := range a.ops {
				if content := o.AppendTo(nil); o.size >= 16 {
					_, live := a.live[o.id]
					require.Equal(t, live, bytes.Contains(all.Bytes(), content[len(content)-16:]), "seed %d, record %d", seed, o.id)
				}
			}
		})
	}
}
