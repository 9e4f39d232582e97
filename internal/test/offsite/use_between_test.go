package offsite_test

// Goal: whatever changes a directory between two runs reaches the bucket, or is refused. Method: real directories, which Repair, a run
// without Offsite, an earlier release and a copy then change.

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// runWith opens a broker, enqueues and closes.
func runWith(t *testing.T, opts bourse.Options, ids ...string) {
	t.Helper()
	b := open(t, opts)
	enqueue(t, b, ids...)
	require.NoError(t, b.Close())
}

// copyLog copies the directory of an idle broker, apart from files that its preallocator may be renaming.
func copyLog(t *testing.T, from, to string) {
	for _, name := range []string{"FORMAT", "BUCKET", "0000000000000001.log"} {
		data, err := os.ReadFile(filepath.Join(from, name))
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(filepath.Join(to, name), data, 0o600))
	}
}

func corruptBody(t *testing.T, dir, id string) {
	paths, err := filepath.Glob(filepath.Join(dir, "*.log"))
	require.NoError(t, err)
	for _, path := range paths {
		data, err := os.ReadFile(path)
		require.NoError(t, err)
		if i := bytes.Index(data, body(id)); i >= 0 {
			copy(data[i:], "several wrong bytes")
			require.NoError(t, os.WriteFile(path, data, 0o600))
			return
		}
	}
	t.Fatal("no such body")
}

func TestARepairReachesTheBucket(t *testing.T) {
	testenv.NotQuick(t)
	t.Parallel()
	for name, erased := range map[string]string{"its copy is deleted": "damaged-1", "by an earlier release": "BUCKET.repaired"} {
		t.Run(name, func(t *testing.T) {
			// The copies are what a crash leaves. After a Close, Repair would free a segment, and that gap alone causes a base.
			running, dir, live := buckettest.New(), t.TempDir(), t.TempDir()
			enqueue(t, open(t, onDisk(live, running, true)), "a", "b", "c")
			bucket := running.Copy()
			copyLog(t, live, dir)
			corruptBody(t, dir, "b")
			_, err := bourse.Repair(t.Context(), dir)
			require.NoError(t, err)
			require.NoError(t, os.RemoveAll(filepath.Join(dir, erased)))
			runWith(t, unrefused(t, dir), "d") // Its records follow those in the bucket without a gap.
			runWith(t, onDisk(dir, bucket, true))
			require.Equal(t, []string{"a", "c", "d"}, jobsAtANewStart(t, bucket))

			bases := bucket.Names("base/")
			runWith(t, onDisk(dir, bucket, true))
			require.Equal(t, bases, bucket.Names("base/"), "one base is enough")
		})
	}
}

// Repair writes without the bucket, but confirms nothing. So the bucket lacks no job before the next start, and has its state afterwards.
func TestARepairLeavesNoBackupBehind(t *testing.T) {
	testenv.NotQuick(t)
	t.Parallel()
	for cell := range 8 {
		wait, closes, shortens := cell&1 != 0, cell&2 != 0, cell&4 != 0
		t.Run(fmt.Sprintf("wait=%t/closed=%t/shorter=%t", wait, closes, shortens), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				bucket, dir := buckettest.New(), t.TempDir()
				b := open(t, onDisk(dir, bucket, wait))
				enqueue(t, b, "a", "b", "c", "d")
				if closes {
					require.NoError(t, b.Close())
				} else {
					time.Sleep(time.Second)
					synctest.Wait()
					crashed := t.TempDir()
					copyLog(t, dir, crashed)
					dir = crashed
					bucket = bucket.Copy()
				}
				want := []string{"a", "c", "d", "e"}
				corruptBody(t, dir, "b")
				if shortens {
					corruptBody(t, dir, "d")
					want = []string{"a", "c", "e"}
				}
				report, err := bourse.Repair(t.Context(), dir)
				require.NoError(t, err)
				require.NotEmpty(t, report.Losses)
				_, err = bourse.NewBroker(t.Context(), bourse.Options{Dir: dir})
				require.ErrorIs(t, err, bourse.ErrForeignDir)
				if wait || closes {
					require.Equal(t, []string{"a", "b", "c", "d"}, jobsAtANewStart(t, bucket))
				}

				b = open(t, onDisk(dir, bucket, wait))
				enqueue(t, b, "e")
				require.Equal(t, want, contents(t, b))
				if wait {
					require.Equal(t, want, jobsAtANewStart(t, bucket))
				} else {
					_, err = bourse.NewBroker(t.Context(), withoutLease(inMemory(&storage.MemFS{}, bucket.Copy(), true)))
					require.ErrorIs(t, err, bourse.ErrForeignDir)
				}
				require.NoError(t, b.Close())
				require.Equal(t, want, jobsAtANewStart(t, bucket))
			})
		})
	}
}

// unrefused returns the options with which a directory that has uploaded opens without its bucket, as it does in a4fbc666.
func unrefused(t *testing.T, dir string) bourse.Options {
	e, err := localengine.Open(t.Context(), dir, localengine.Options{Scratch: true})
	require.NoError(t, err)
	return bourse.Options{Engine: e}
}

func TestADirectoryThatHasUploadedNeedsItsBucket(t *testing.T) {
	for _, wait := range []bool{false, true} {
		bucket, dir, copied := buckettest.New(), t.TempDir(), t.TempDir()
		runWith(t, onDisk(dir, bucket, wait), "a")
		files := brokertest.ReadFiles(t, dir)
		_, err := bourse.NewBroker(t.Context(), bourse.Options{Dir: dir})
		require.ErrorIs(t, err, bourse.ErrForeignDir)
		require.ErrorContains(t, err, "to give the backup up, delete its prefix in the bucket and the file "+filepath.Join(dir, "BUCKET"))
		_, err = bourse.NewLocalEngine(dir, bourse.LocalOptions{})
		require.ErrorIs(t, err, bourse.ErrForeignDir)
		require.Equal(t, files, brokertest.ReadFiles(t, dir))
		runWith(t, onDisk(dir, bucket, wait), "b")

		require.NoError(t, bourse.RestoreBucket(t.Context(), copied, bucket, time.Time{}))
		runWith(t, bourse.Options{Dir: copied}, "c")
		require.Equal(t, []string{"a", "b", "c"}, contents(t, open(t, bourse.Options{Dir: copied})))

		require.NoError(t, os.Remove(filepath.Join(dir, "BUCKET")))
		require.Equal(t, []string{"a", "b"}, contents(t, open(t, bourse.Options{Dir: dir})))
	}
}

// runsWithout are the ways in which earlier releases have used a directory without its bucket.
var runsWithout = map[string]func(t *testing.T, dir string, ids ...string){
	"a4fbc666": func(t *testing.T, dir string, ids ...string) { runWith(t, unrefused(t, dir), ids...) },
	"an earlier release": func(t *testing.T, dir string, ids ...string) { // It leaves BUCKET alone.
		note, err := os.ReadFile(filepath.Join(dir, "BUCKET"))
		require.NoError(t, err)
		runWith(t, unrefused(t, dir), ids...)
		require.NoError(t, os.WriteFile(filepath.Join(dir, "BUCKET"), note, 0o600))
	},
	"with Compact": func(t *testing.T, dir string, ids ...string) {
		b := open(t, unrefused(t, dir))
		enqueue(t, b, ids...)
		require.NoError(t, b.Compact(t.Context()))
		require.NoError(t, b.Close())
	},
}

func TestARunWithoutOffsiteIsCaughtUpAndNeverReplaced(t *testing.T) {
	testenv.NotQuick(t)
	t.Parallel()
	for name, runWithout := range runsWithout {
		t.Run(name, func(t *testing.T) {
			bucket, dir := buckettest.New(), t.TempDir()
			runWith(t, onDisk(dir, bucket, true), "a")
			runWithout(t, dir, "b")

			overtaken := bucket.Copy()
			runWith(t, inMemory(&storage.MemFS{}, overtaken, true), "elsewhere")
			_, err := bourse.NewBroker(t.Context(), onDisk(dir, overtaken, true))
			require.ErrorIs(t, err, bourse.ErrForeignDir)

			open(t, onDisk(dir, bucket, true))
			require.Equal(t, []string{"a", "b"}, jobsAtANewStart(t, bucket))
		})
	}
}

func TestAnOutdatedDirectoryIsKeptUnlessTheBucketHasAllOfIt(t *testing.T) {
	bucket, blue, green := buckettest.New(), t.TempDir(), t.TempDir()
	runWith(t, onDisk(blue, bucket, true), "a")
	require.NoError(t, os.Mkdir(filepath.Join(blue, "vhosts"), 0o700))
	replaced := open(t, withoutLease(onDisk(green, bucket, true))) // It has no handover, and finds the claim only with its next write.
	enqueue(t, replaced, "b")

	b := open(t, onDisk(blue, bucket, true))
	require.Equal(t, []string{"a", "b"}, contents(t, b))
	require.NoDirExists(t, filepath.Join(blue, "before-restore-1"))
	require.DirExists(t, filepath.Join(blue, "vhosts"))
	_, err := replaced.Enqueue(t.Context(), queue, bourse.Message{ID: "unconfirmed", Body: body("unconfirmed")})
	require.ErrorIs(t, err, bourse.ErrUnknownOutcome)
	require.ErrorIs(t, replaced.Close(), bourse.ErrStorage)
	require.NoError(t, b.Close())

	require.Equal(t, []string{"a", "b"}, contents(t, open(t, onDisk(green, bucket, true))))
	aside := open(t, bourse.Options{Dir: filepath.Join(green, "before-restore-1")})
	require.Equal(t, []string{"a", "b", "unconfirmed"}, contents(t, aside))
}

func TestARestoredBackupIsForeignToTheBucket(t *testing.T) {
	bucket, dir := buckettest.New(), t.TempDir()
	b := open(t, inMemory(&storage.MemFS{}, bucket, true))
	var backup bytes.Buffer
	require.NoError(t, b.Backup(t.Context(), &backup))
	require.NoError(t, bourse.Restore(dir, &backup))
	_, err := bourse.NewBroker(t.Context(), onDisk(dir, bucket, true))
	require.ErrorIs(t, err, bourse.ErrForeignDir)
	enqueue(t, b, "it was not displaced")
}

// A job that the bucket lacks had a number, which no later job may get. That must also hold if the first run after the restore is killed
// at any point, and the next one restores by itself.
func TestALocatorOfALostJobNamesNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		original := buckettest.New()
		b := open(t, inMemory(&storage.MemFS{}, original, false))
		time.Sleep(5 * time.Second)
		bucket := original.Copy()
		enqueue(t, b, "lost")
		lost := browse(t, b)[0].Locator

		opts := inMemory(&storage.MemFS{}, bucket, true)
		require.NoError(t, bourse.RestoreBucket(t.Context(), opts.Dir, opts.Offsite.Bucket, time.Time{}))
		before := len(bucket.Changes())
		runWith(t, opts)
		tried := 0
		for n := before; n <= len(bucket.Changes()); n++ {
			next, err := bourse.NewBroker(t.Context(), inMemory(&storage.MemFS{}, bucket.After(n), true))
			if errors.Is(err, bourse.ErrForeignDir) {
				continue
			}
			require.NoError(t, err)
			t.Cleanup(func() { _ = next.Close() })
			enqueue(t, next, "new")
			require.ErrorIs(t, next.Cancel(t.Context(), lost), bourse.ErrNotFound, "after %d changes", n)
			require.NoError(t, next.Close())
			tried++
		}
		require.GreaterOrEqual(t, tried, 2)
	})
}

func TestAbandonedBasesDoNotPileUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket, disk, ids := buckettest.New(), &storage.MemFS{}, numbered("job", 200)
		runWith(t, inMemory(disk, buckettest.New(), false), ids...)
		bucket.SetRule(func(r buckettest.Request) (f buckettest.Fate) {
			if r.Is(buckettest.Create, "base/") && strings.HasSuffix(r.Name, "/00000002") {
				f.Fault = buckettest.Fails
			}
			return f
		})
		for range 3 {
			require.ErrorIs(t, open(t, inMemory(disk, bucket, false)).Close(), bourse.ErrStorage)
			require.Len(t, bucket.Names("base/"), 2)
		}
		bucket.SetRule(nil)
		runWith(t, inMemory(disk, bucket, false))
		require.Equal(t, ids, jobsAtANewStart(t, bucket))
	})
}

func TestAStartReplacesWhatALifecycleRuleHasDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket, disk := buckettest.New(), &storage.MemFS{}
		runWith(t, inMemory(disk, bucket, false), "a")
		for _, name := range slices.Backward(bucket.Names("log/")[1:]) {
			bucket.Remove(name)
		}
		runWith(t, inMemory(disk, bucket, false), "b")
		require.Equal(t, []string{"a", "b"}, jobsAtANewStart(t, bucket))
	})
}
