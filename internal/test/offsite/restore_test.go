package offsite_test

// Goal: a restore gives the state that was asked for, or an error. Method: chains that a broker has written in virtual time, restored while
// the broker runs, while requests fail, and after they have been damaged.

import (
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/offsite"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/inspect"
)

func TestRestoreWriteAndRestoreAgain(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		h.start()
		ids := numbered("a", 5)
		for i, id := range ids {
			h.churn(i * segmentBytes)
			h.send(id)
			h.catchUp()
			h.loseDisk()
			if i%2 == 0 {
				h.loseDisk() // without a job in between
			}
			require.Equal(t, ids[:i+1], h.jobs())
		}
	})
}

func TestRestoreToATimeUndoesAPurge(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		h.skipLease()
		purged := numbered("a", 20)
		h.start(purged...)
		elapse(time.Minute)
		before := time.Now()
		elapse(time.Millisecond)
		_, err := h.Purge(ctx, "kept")
		require.NoError(t, err)
		h.send("b")
		h.churn(3 * int(small.BaseBytes))
		require.NoError(t, h.Compact(ctx))
		elapse(day - time.Minute)
		require.Equal(t, []string{"b"}, h.backedUp())

		beside := h.another()
		require.NoError(t, beside.restore(before))
		for _, r := range beside.bucket.TakeRequests() {
			require.Contains(t, []buckettest.Op{buckettest.List, buckettest.Read}, r.Op)
		}
		beside.withoutBucket(func() {
			for m, err := range beside.Browse(ctx, "kept", bourse.BrowseOptions{}) {
				require.NoError(t, err)
				require.NoError(t, h.Publish(ctx, m.Message))
			}
		})
		require.Equal(t, append([]string{"b"}, purged...), h.jobs())
	})
}

// writeChain leaves a closed chain, whose last link needs a base of several parts, and links of two runs.
func (h *host) writeChain() (jobs []string) {
	h.tuning.PartBytes = 2 << 10
	h.tuning.BaseBytes = 1 << 20
	h.withoutBucket(func() { h.send(numbered("a", 20)...) })
	for _, id := range numbered("b", 4) {
		if id == "b0" || id == "b2" {
			h.start().catchUp()
		}
		h.send(id)
		h.catchUp()
		if id == "b1" || id == "b3" {
			jobs = h.jobs()
			h.stop()
		}
	}
	require.Greater(h.t, len(h.bucket.Names(bases)), 2)
	return jobs
}

// Each damage gets the object, the next one in the listing, and its namesake in another chain.
var damages = map[string]func(own, neighbour, foreign []byte) []byte{
	"missing":          func(_, _, _ []byte) []byte { return nil },
	"empty":            func(own, _, _ []byte) []byte { return own[:0] },
	"truncated":        func(own, _, _ []byte) []byte { return own[:len(own)/2] },
	"swapped":          func(_, neighbour, _ []byte) []byte { return neighbour },
	"of another chain": func(_, _, foreign []byte) []byte { return foreign },
	"with a flipped bit": func(own, _, _ []byte) []byte {
		own = slices.Clone(own)
		own[len(own)/2] ^= 1
		return own
	},
}

func TestDamagedChainIsAnError(t *testing.T) {
	inBubble(t, true, func(t *testing.T, h *host) {
		other := newHost(t, true)
		elapse(time.Second)
		other.writeChain()
		want := h.writeChain()
		for _, prefix := range []string{links, bases} {
			names, foreign := h.bucket.Names(prefix), other.bucket.Names(prefix)
			for damage, apply := range damages {
				noticed := 0
				for i, name := range names {
					neighbour := h.bucket.Object(names[(i+1)%len(names)])
					data := apply(h.bucket.Object(name), neighbour, other.bucket.Object(foreign[i%len(foreign)]))
					if h.refusesDamage(name, data, want, damage) {
						noticed++
					}
				}
				require.Greater(t, noticed, len(names)/3, "%s, %s", prefix, damage)
			}
		}
	})
}

// refusesDamage reports whether a start refuses a copy of the bucket with that object. If it does not, it must have all jobs.
func (h *host) refusesDamage(name string, data []byte, want []string, damage string) bool {
	t, damaged := h.t, h.another()
	damaged.bucket = h.bucket.Copy()
	damaged.bucket.Remove(name)
	if data != nil {
		damaged.bucket.Put(name, data)
	}
	err := damaged.open()
	if err == nil {
		require.Equal(t, want, damaged.jobs(), "%s is %s", name, damage)
		damaged.stop()
		return false
	}
	require.ErrorIs(t, err, bourse.ErrStorage, "%s is %s", name, damage)
	require.ErrorContains(t, err, "corrupt", "%s is %s", name, damage)
	require.ErrorIs(t, damaged.restore(latest), offsite.ErrCorrupt, "%s is %s", name, damage)
	require.Error(t, damaged.open(), "%s is %s, and the second start takes what the first has left", name, damage)
	return true
}

func TestBrokenDownloadsResume(t *testing.T) {
	inBubble(t, false, func(t *testing.T, h *host) {
		want := h.writeChain()
		var mu sync.Mutex
		reads := map[string]int{}
		reader := h.bucket.Connect()
		reader.SetRule(func(r buckettest.Request) buckettest.Fate {
			mu.Lock()
			defer mu.Unlock()
			reads[r.Name]++
			return buckettest.Fate{Fault: []buckettest.Fault{buckettest.None, buckettest.Fails, buckettest.AnswerLost}[reads[r.Name]%3]}
		})
		got, err := restoredJobs(reader, latest)
		require.NoError(t, err)
		require.Equal(t, want, got)
		parts := h.bucket.Names(bases)
		for _, part := range parts {
			require.Equal(t, 3, reads[part], "the download has started over")
		}

		for _, fault := range []buckettest.Fault{buckettest.Fails, buckettest.Hangs} {
			next := h.another()
			next.bucket.SetRule(only(buckettest.Read, parts[1], buckettest.Fate{Fault: fault}))
			err := next.restore(latest)
			require.ErrorIs(t, err, bourse.ErrStorage)
			require.ErrorContains(t, err, parts[1])
			require.Less(t, count(next.bucket.TakeRequests(), buckettest.Read, parts[1]), 30)
			require.Error(t, readDisk(next.disk, func(*bourse.Broker) error { return nil }), "half of a restore passes for a directory")
			next.bucket.SetRule(nil)
			require.NoError(t, next.restore(latest))
		}
	})
}

func TestRestoreOnAFullDisk(t *testing.T) {
	inBubble(t, true, func(t *testing.T, h *host) {
		want := h.writeChain()
		next := h.another()
		next.disk.SetCapacity(segmentBytes)
		require.ErrorIs(t, next.restore(latest), bourse.ErrDiskFull)
		require.ErrorIs(t, next.open(), bourse.ErrDiskFull)
		next.disk.SetCapacity(0)
		require.Equal(t, want, next.start().jobs())
	})
}

func TestStartWithoutTheBucketNamesAnInterruptedRestore(t *testing.T) {
	inBubble(t, true, func(t *testing.T, h *host) {
		h.writeChain()
		next := h.another()
		next.disk.SetCapacity(segmentBytes)
		require.ErrorIs(t, next.open(), bourse.ErrDiskFull)
		next.bucket = nil
		err := next.open()
		require.ErrorIs(t, err, bourse.ErrForeignDir)
		require.ErrorContains(t, err, "a restore into it has not finished")
	})
}

func TestRestoreOverwritesNothing(t *testing.T) {
	inBubble(t, false, func(t *testing.T, h *host) {
		require.ErrorIs(t, h.restore(latest), bourse.ErrNotFound)
		alone(closed, "c")(h)
		files := filesIn(t, h.disk, dataDir)
		require.ErrorIs(t, h.restore(latest), fs.ErrExist)
		require.Equal(t, files, filesIn(t, h.disk, dataDir))
	})
}

// The second round loses the disk again before the restored broker has uploaded anything.
func TestOldLocatorFindsNoOtherJob(t *testing.T) {
	inBubble(t, false, func(t *testing.T, h *host) {
		locate := func(id string) bourse.Locator {
			found, err := inspect.Find(ctx, h, "kept", id)
			require.NoError(t, err)
			parsed, err := bourse.ParseLocator("kept", found.Token())
			require.NoError(t, err)
			return parsed
		}
		h.start("a").catchUp()
		saved := locate("a")
		var lost []bourse.Locator
		for round := range 2 {
			h.bucket.SetRule(down)
			h.send(fmt.Sprint("lost", round))
			lost = append(lost, locate(fmt.Sprint("lost", round)))
			h.loseDisk()
		}
		h.send("b", "c")
		for _, l := range lost {
			require.ErrorIs(t, h.Cancel(ctx, l), bourse.ErrNotFound)
			require.ErrorIs(t, h.Cancel(ctx, bourse.Locator{Queue: "kept", Seq: l.Seq}), bourse.ErrNotFound)
		}
		require.NoError(t, h.Cancel(ctx, saved))
		require.Equal(t, []string{"b", "c"}, h.jobs())
	})
}
