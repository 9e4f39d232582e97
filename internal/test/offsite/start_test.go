package offsite_test

// Goal: a broker restores by itself only if that loses no confirmed job. Every other disagreement between directory and bucket is an error
// that names its remedy, and changes neither of them. Method: one table of directories and buckets, each started with and without Wait.

import (
	"context"
	"fmt"
	"io/fs"
	"iter"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/offsite"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// outcome is what NewBroker does: it fails with err and a text, or it has jobs and logs a text.
type outcome struct {
	err  error
	jobs string
	text string
}

var (
	unreadable   = outcome{err: bourse.ErrStorage, text: "in the bucket"}
	needsRestore = outcome{err: bourse.ErrForeignDir, text: "RestoreBucket"}
	needsPrefix  = outcome{err: bourse.ErrForeignDir, text: "use a new prefix"}
)

const (
	newChain = "level=INFO msg=\"the bucket has no backup"
	restored = "restored from the bucket"
)

// closed leaves the jobs a and b in the directory and in the bucket.
func closed(h *host) { h.start("a", "b").stop() }

// killed does the same without a Close.
func killed(h *host) {
	h.start("a", "b").catchUp()
	h.cutPower()
}

func emptied(prepare func(*host)) func(*host) {
	return func(h *host) {
		prepare(h)
		h.disk = new(storage.MemFS)
	}
}

func failing(prepare func(*host), fault buckettest.Fault) func(*host) {
	return func(h *host) {
		prepare(h)
		h.bucket.SetRule(buckettest.Always(buckettest.Fate{Fault: fault}))
	}
}

// inMode prepares with that value of Wait, whichever the start then has.
func inMode(wait bool, prepare func(*host)) func(*host) {
	return func(h *host) {
		defer func(own bool) { h.opts.Offsite.Wait = own }(h.waits())
		h.opts.Offsite.Wait = wait
		prepare(h)
	}
}

// overtaken lets another host continue the chain with the job c.
func overtaken(prepare func(*host), otherWaits bool) func(*host) {
	return func(h *host) {
		prepare(h)
		other := h.another()
		other.opts.Offsite.Wait = otherWaits
		require.NoError(h.t, other.restore(latest))
		other.start("c").catchUp()
		other.cutPower()
	}
}

// alone enqueues a job while the broker has no bucket.
func alone(prepare func(*host), id string) func(*host) {
	return func(h *host) {
		prepare(h)
		h.withoutBucket(func() { h.send(id) })
	}
}

func rolledBack(h *host) {
	snapshot := h.start("a").copyOfDisk()
	h.send("b")
	h.stop()
	h.disk = snapshot
}

func restoredTo(at func() time.Time) func(*host) {
	return func(h *host) {
		emptied(killed)(h)
		require.NoError(h.t, h.restore(at()))
	}
}

func nothing(*host) {}

func newPrefix(prepare func(*host)) func(*host) {
	return func(h *host) {
		prepare(h)
		h.bucket = buckettest.New()
	}
}

var disagreements = []struct {
	name    string
	prepare func(*host)
	want    outcome
	ifWait  outcome // if it differs
}{
	{name: "empty, unreachable", prepare: failing(emptied(closed), buckettest.Fails), want: unreadable},
	{name: "empty, no answer", prepare: failing(emptied(closed), buckettest.Hangs), want: unreadable},
	{name: "empty, only lists", want: unreadable, prepare: func(h *host) {
		emptied(closed)(h)
		h.bucket.SetRule(only(buckettest.Read, "", buckettest.Fate{Fault: buckettest.Fails}))
	}},

	{name: "empty, empty", prepare: nothing, want: outcome{text: newChain}},
	{name: "never uploaded, empty", prepare: alone(nothing, "a"), want: outcome{jobs: "a", text: newChain}},
	{name: "uploaded elsewhere, empty", prepare: newPrefix(closed), want: outcome{jobs: "a b", text: newChain}},
	{name: "restored to a time, empty", prepare: newPrefix(restoredTo(time.Now)), want: outcome{jobs: "a b", text: newChain}},

	{name: "empty, closed", prepare: emptied(inMode(false, closed)), want: outcome{jobs: "a b", text: restored}},
	{name: "empty, waited", prepare: emptied(inMode(true, killed)), want: outcome{jobs: "a b", text: restored}},
	{name: "empty, neither closed nor waited", prepare: emptied(inMode(false, killed)), want: needsRestore},
	{name: "empty, closed and then opened", want: needsRestore, prepare: emptied(inMode(false, func(h *host) {
		closed(h)
		h.start("c").cutPower()
	}))},
	{name: "empty, Close did not reach the bucket", want: needsRestore, prepare: emptied(inMode(false, func(h *host) {
		h.start("a").bucket.SetRule(down)
		require.ErrorIs(h.t, h.Close(), bourse.ErrStorage)
		h.bucket.SetRule(nil)
	}))},

	{name: "closed, matches", prepare: closed, want: outcome{jobs: "a b"}},
	{name: "killed, matches", prepare: killed, want: outcome{jobs: "a b"}},
	{name: "restored, matches", prepare: restoredTo(func() time.Time { return latest }), want: outcome{jobs: "a b"}},
	{name: "ahead", prepare: alone(closed, "c"), want: outcome{jobs: "a b c"}},
	{name: "ahead, and the next segment is gone", want: outcome{jobs: "a b c", text: "full backup"}, prepare: func(h *host) {
		closed(h)
		h.withoutBucket(func() {
			h.send("c")
			h.churn(10 * segmentBytes)
			require.NoError(h.t, h.Compact(ctx))
		})
	}},

	{name: "stale, both waited", prepare: overtaken(inMode(true, killed), true), want: outcome{jobs: "a b c", text: "set aside"}},
	{name: "stale, the directory did not wait", prepare: overtaken(inMode(false, killed), true), want: needsRestore},
	{name: "stale, the bucket did not wait", prepare: overtaken(inMode(true, killed), false), want: needsRestore},
	{name: "stale, and used without the bucket", prepare: overtaken(alone(inMode(true, closed), "d"), true), want: needsRestore},
	{name: "rolled back, waited", prepare: inMode(true, rolledBack), want: outcome{jobs: "a b", text: restored}},
	{name: "rolled back, did not wait", prepare: inMode(false, rolledBack), want: needsRestore},
	{name: "rolled back, and longer again", want: needsRestore, prepare: func(h *host) {
		inMode(true, rolledBack)(h)
		h.withoutBucket(func() { h.send(numbered("d", 20)...) })
	}},

	{name: "of another broker", want: needsPrefix, prepare: func(h *host) {
		newPrefix(closed)(h)
		closed(h.another())
	}},
	{name: "never uploaded, has a chain", prepare: alone(emptied(closed), "c"), want: needsPrefix},
	{name: "restored to a time, has a chain", prepare: restoredTo(time.Now), want: needsPrefix},

	{name: "has data, unreachable", prepare: failing(closed, buckettest.Fails), want: outcome{jobs: "a b"}, ifWait: unreadable},
	{name: "has data, no answer", prepare: failing(closed, buckettest.Hangs), want: outcome{jobs: "a b"}, ifWait: unreadable},
}

func TestDirectoryAndBucket(t *testing.T) {
	for _, c := range disagreements {
		t.Run(c.name, func(t *testing.T) {
			testenv.SkipUnlessSampled(t, 2)
			inBothModes(t, func(t *testing.T, h *host) {
				want := c.want
				if h.waits() && c.ifWait != (outcome{}) {
					want = c.ifWait
				}
				c.prepare(h)
				h.log = new(logText)
				if want.err != nil {
					h.checkRefusal(want)
				} else {
					h.checkStart(want)
				}
			})
		})
	}
}

func (h *host) checkRefusal(want outcome) {
	files, changes := filesIn(h.t, h.disk, dataDir), len(h.bucket.Changes())
	for range 2 { // The first attempt must not leave what lets the second succeed.
		err := h.open()
		require.ErrorIs(h.t, err, want.err)
		require.ErrorContains(h.t, err, want.text)
	}
	require.Equal(h.t, files, filesIn(h.t, h.disk, dataDir))
	require.Len(h.t, h.bucket.Changes(), changes)
}

// checkStart also checks that the chain goes on.
func (h *host) checkStart(want outcome) {
	jobs := append(strings.Fields(want.jobs), "new")
	h.start("new")
	require.Equal(h.t, jobs, h.jobs())
	h.bucket.SetRule(nil)
	h.catchUp()
	require.Equal(h.t, jobs, h.backedUp())
	h.stop()
	require.Contains(h.t, h.log.String(), want.text)
	require.Equal(h.t, jobs, h.another().start().jobs())
}

// denying is a bucket whose requests end with an error.
type denying struct {
	bourse.Bucket
	err error
}

func (d denying) List(context.Context, string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) { yield("", d.err) }
}

func TestForbiddenOrMissingBucketIsNotEmpty(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		for _, cause := range []error{fs.ErrPermission, fs.ErrNotExist} {
			h.wrap = func(b *buckettest.Bucket) bourse.Bucket { return denying{b, fmt.Errorf("the store says: %w", cause)} }
			err := h.open()
			require.ErrorIs(t, err, bourse.ErrStorage)
			require.ErrorContains(t, err, "the store says")
			require.Empty(t, filesIn(t, h.disk, dataDir))
		}
	})
}

func TestDirectoryIsLockedBeforeTheBucketIsTouched(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		second := h.start("a").another()
		second.disk = h.disk
		require.ErrorIs(t, second.open(), bourse.ErrDirInUse)
		require.Empty(t, second.bucket.TakeRequests())
		h.send("b")
		h.stop()
	})
}

func TestRecordsThatTheBucketLacksAreSetAside(t *testing.T) {
	inBubble(t, true, func(t *testing.T, h *host) {
		h.start("a").bucket.SetRule(down)
		h.PublishAsync(ctx, job("kept", "only on disk"))
		elapse(time.Second)
		h.cutPower()
		h.another().start("b").stop()
		before := filesIn(t, h.disk, dataDir)
		require.Equal(t, []string{"a", "b"}, h.start().jobs())

		aside := filesIn(t, h.disk, dataDir+"/before-restore-1")
		require.NotEmpty(t, aside)
		for name, content := range aside {
			require.Equal(t, before[name], content, name)
		}
		require.NoError(t, readDisk(aside.Disk(t), func(b *bourse.Broker) error {
			ids, err := jobsIn(b, "kept")
			require.Equal(t, []string{"a", "only on disk"}, ids)
			return err
		}))
	})
}

// A stale directory that starts during an outage must not continue the chain once the bucket is back.
func TestStaleDirectoryFindsOutLate(t *testing.T) {
	inBubble(t, false, func(t *testing.T, h *host) {
		failing(overtaken(closed, false), buckettest.Fails)(h)
		changes := len(h.bucket.Changes())
		h.start("d").bucket.SetRule(nil)
		elapse(time.Minute)
		require.Len(t, h.bucket.Changes(), changes)
		require.False(t, h.Health().Ready)
		require.Contains(t, h.stats().Problem, "new prefix")
		require.ErrorIs(t, h.Publish(ctx, job("kept", "e")), bourse.ErrStorage)
		require.ErrorIs(t, h.Close(), bourse.ErrForeignDir)

		h.bucket = buckettest.New()
		require.Equal(t, []string{"a", "b", "d"}, h.start().jobs())
	})
}

// The chain ends in the middle of a base, so a restored directory is behind its last link. The link that opens a run then ends after
// records that were written without the bucket, and the directory must know it as its own even if it never hears the answer.
func TestRestoredDirectoryKnowsItsUnansweredLink(t *testing.T) {
	for name, written := range map[string]int{"behind the chain": 0, "ahead of the chain": 12 * int(small.HeldBytes)} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, false, func(t *testing.T, h *host) {
				h.start("a").catchUp()
				h.bucket.SetRule(down)
				h.churn(4 * int(small.HeldBytes))
				h.bucket.SetRule(only(buckettest.Create, bases, buckettest.Fate{Fault: buckettest.Fails}))
				elapse(time.Minute)
				require.False(t, newestLink(t, h.bucket.Store).Restorable)
				h.cutPower()
				h.disk = new(storage.MemFS)
				require.NoError(t, h.restore(latest))

				h.bucket.SetRule(down)
				brokertest.Drain(t, h.start("b").Broker, "hot")
				h.churn(written)
				h.cutPower()

				opening := offsite.LinkName(newestLink(t, h.bucket.Store).Number + 2) // It follows the claim.
				h.bucket.SetRule(func(r buckettest.Request) buckettest.Fate {
					if !r.Is(buckettest.Create, opening) {
						return buckettest.Fate{}
					}
					h.bucket.SetRule(down)
					return buckettest.Fate{Fault: buckettest.AnswerLost}
				})
				h.start("c")
				elapse(silence + time.Second)
				h.cutPower()
				require.Equal(t, opening, h.bucket.Names(links)[0])

				h.start().catchUp()
				require.Equal(t, []string{"a", "b", "c"}, h.backedUp())
			})
		})
	}
}

func TestStoreIgnoresConditionalWrites(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		h.bucket.SetRule(buckettest.Always(buckettest.Fate{Fault: buckettest.Overwrites}))
		for _, id := range []string{"first", "second"} {
			if h.waits() {
				err := h.open()
				require.ErrorIs(t, err, bourse.ErrInvalid)
				require.ErrorContains(t, err, "conditional writes")
				require.Empty(t, h.bucket.Names(links))
				continue
			}
			h.log = new(logText)
			h.start(id).stop()
			require.Contains(t, h.log.String(), "ignores conditional writes")
			require.Contains(t, h.backedUp(), id)
		}
	})
}

// descending is a store that lists in another order, as directory buckets do.
type descending struct{ *buckettest.Bucket }

func (d descending) List(_ context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for _, name := range slices.Backward(d.Names(prefix)) {
			if !yield(name, nil) {
				return
			}
		}
	}
}

// The numbers of links get a further digit twice, and the second run has a clock that is a day behind.
func TestNewestStateWins(t *testing.T) {
	inBubble(t, true, func(t *testing.T, h *host) {
		want := numbered("a", 260)
		h.tuning.BaseBytes = 1 << 20
		h.start(want...).stop()
		h = h.another()
		h.opts.Clock = bourse.NewTestClock(time.Now().Add(-day))
		h.start("b").stop()
		require.Equal(t, append(want, "b"), h.backedUp())

		_, err := restoredJobs(descending{h.bucket}, latest)
		require.ErrorContains(t, err, "ascending order")
	})
}

func TestChainOfALaterRelease(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		closed(h)
		name := h.bucket.Names(links)[0]
		later := slices.Clone(h.bucket.Object(name))
		later[len("bourselk")]++
		h.bucket.Put(name, later)
		want := outcome{err: bourse.ErrForeignDir, text: "later release"}
		h.checkRefusal(want)
		h.another().checkRefusal(want)
		require.ErrorIs(t, h.another().restore(latest), bourse.ErrForeignDir)
	})
}
