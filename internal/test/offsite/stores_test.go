package offsite_test

// Goal: the state "ok", and a Close without an error, mean that a restore would work, whatever the store does. Method: brokers in virtual
// time, on wrappers of the simulated bucket that each have the flaw of a real store.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"iter"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/offsite"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

const races = "probes/race-"

// checkThenWrite looks whether an object exists, and writes it a while later.
type checkThenWrite struct{ *buckettest.Bucket }

func (c checkThenWrite) Create(_ context.Context, name string, data []byte) error {
	if c.Object(name) != nil {
		return fs.ErrExist
	}
	time.Sleep(40 * time.Millisecond)
	c.Put(name, data)
	return nil
}

func TestStoreWhoseConditionIsNotAtomic(t *testing.T) {
	inBubble(t, true, func(t *testing.T, h *host) {
		h.wrap = func(b *buckettest.Bucket) bourse.Bucket { return checkThenWrite{b} }
		for range 2 {
			err := h.open()
			require.ErrorIs(t, err, bourse.ErrInvalid)
			require.ErrorContains(t, err, "two concurrent writes")
			require.Empty(t, h.bucket.Names(links))
			require.Empty(t, h.bucket.Names(races))
			h.wrap = nil // A restart may be lucky.
		}
		h.opts.Offsite.Wait = false
		h.start("a").stop()
		h.opts.Offsite.Wait = true
		h.bucket.Remove("probes/not-atomic")
		require.Equal(t, []string{"a"}, h.start().jobs())
	})
}

// R2 takes one write a second for a name.
func TestStoreThatRefusesConcurrentWrites(t *testing.T) {
	inBubble(t, true, func(t *testing.T, h *host) {
		var written atomic.Bool
		h.bucket.SetRule(func(r buckettest.Request) buckettest.Fate {
			if r.Is(buckettest.Create, races) && written.Swap(true) {
				return buckettest.Fate{Fault: buckettest.Fails}
			}
			return buckettest.Fate{}
		})
		h.start("a").stop()
	})
}

func TestProbesAreCheapAndDoNotPileUp(t *testing.T) {
	inBubble(t, true, func(t *testing.T, h *host) {
		h.start().stop()
		objects := h.bucket.Names("probe")
		h.bucket.TakeRequests()
		h.start().stop()
		isOther := func(r buckettest.Request) bool { return !strings.HasPrefix(r.Name, "probe") }
		requests := slices.DeleteFunc(h.bucket.TakeRequests(), isOther)
		require.LessOrEqual(t, len(requests), 8)
		require.Equal(t, objects, h.bucket.Names("probe"))

		h.bucket.SetRule(only(buckettest.Delete, "", buckettest.Fate{Fault: buckettest.Denied}))
		for range 20 {
			h.start().stop()
		}
		require.Len(t, h.bucket.Names(races), 16)
		h.bucket.SetRule(nil)
		h.start().stop()
		require.Len(t, h.bucket.Names(races), 16, "another start may still be using them")
		elapse(time.Hour)
		h.start().stop()
		require.Equal(t, objects, h.bucket.Names("probe"))
	})
}

// relisting is a store whose listings go through a function.
type relisting struct {
	*buckettest.Bucket
	change func(names []string) ([]string, error)
}

func (r relisting) List(_ context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		names, err := r.change(r.Names(prefix))
		if err != nil {
			yield("", err)
		}
		for _, name := range names {
			if !yield(name, nil) {
				return
			}
		}
	}
}

func (h *host) relist(change func(names []string) ([]string, error)) {
	h.wrap = func(b *buckettest.Bucket) bourse.Bucket { return relisting{b, change} }
}

func TestUnsortedStoreIsRefusedAtTheFirstStart(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		h.relist(func(names []string) ([]string, error) {
			slices.SortFunc(names, func(a, b string) int {
				return cmp.Compare(crc32.ChecksumIEEE([]byte(a)), crc32.ChecksumIEEE([]byte(b)))
			})
			return names, nil
		})
		err := h.open()
		require.ErrorIs(t, err, bourse.ErrInvalid)
		require.ErrorContains(t, err, "ascending order")
		require.Empty(t, h.bucket.Names(links))
	})
}

func TestStoreThatCutsLongListings(t *testing.T) {
	const page = 1000
	cuts := map[string]struct {
		cut     func(names []string) ([]string, error)
		problem string // empty: a restore works
	}{
		"after a page":        {func(names []string) ([]string, error) { return names[:page], nil }, ""},
		"to the last page":    {func(names []string) ([]string, error) { return names[len(names)-page:], nil }, "omits"},
		"to nothing":          {func([]string) ([]string, error) { return nil, nil }, "omits"},
		"and says that it is": {func([]string) ([]string, error) { return nil, errors.New("no token") }, "no token"},
	}
	for name, c := range cuts {
		t.Run(name, func(t *testing.T) {
			testenv.SkipUnlessSampled(t, 3)
			inBubble(t, true, func(t *testing.T, h *host) {
				h.tuning = offsite.Tuned{SegmentBytes: 64 << 10, LinkWeight: 1}
				h.relist(func(names []string) ([]string, error) {
					if len(names) > page {
						return c.cut(names)
					}
					return names, nil
				})
				want := numbered("a", page+10)
				h.start(want...)
				elapse(10 * time.Second)
				got, err := restoredJobs(h.wrapped(), latest)
				if c.problem == "" {
					require.NoError(t, err)
					require.Equal(t, want, got)
					require.Equal(t, "ok", h.stats().State)
					h.stop()
					return
				}
				require.ErrorContains(t, err, c.problem)
				require.Equal(t, "behind", h.stats().State)
				require.Contains(t, h.stats().Problem, c.problem)
				require.ErrorContains(t, h.Close(), c.problem)
				require.Equal(t, want, h.backedUp())
			})
		})
	}
}

func TestCutListingHidesNoVirtualHost(t *testing.T) {
	const objects = 6
	want := []string{"a-b", "a", "ab", "b", "~2F"}
	bucket := buckettest.New()
	for i := range objects {
		bucket.Put(fmt.Sprint(links, i), nil)
		for _, name := range want {
			bucket.Put(fmt.Sprint("vhosts/", name, "/", links, i), nil)
		}
	}
	for _, page := range []int{1, objects, objects + 1, 3 * objects, 1000} {
		cut := relisting{bucket, func(names []string) ([]string, error) { return names[:min(len(names), page)], nil }}
		got, err := offsite.Folders(ctx, cut, "vhosts/")
		require.NoError(t, err)
		require.Equal(t, want, got, "pages of %d", page)
	}
}

// Each object that a restore needs is deleted in turn, and then all of them.
func TestDeletedObjectIsNoticed(t *testing.T) {
	occasions := map[string]func(h *host, remove func()){
		"Close": func(h *host, remove func()) {
			remove()
			h.stop()
		},
		"a start": func(h *host, remove func()) {
			h.stop()
			remove()
			h.start().catchUp()
		},
		"an upload after ten minutes": func(h *host, remove func()) {
			remove()
			elapse(10 * time.Minute)
			h.churn(1)
			elapse(5 * time.Second)
			require.Equal(h.t, "ok", h.stats().State)
		},
	}
	for occasion, notice := range occasions {
		t.Run(occasion, func(t *testing.T) {
			testenv.SkipUnlessSampled(t, 3)
			inBothModes(t, func(t *testing.T, origin *host) {
				want := origin.writeChain()
				for i, count := 0, 1; i <= count; i++ {
					h := origin.another()
					h.disk = origin.copyOfDisk()
					h.bucket = origin.bucket.Copy()
					h.start().catchUp()
					names := append(h.bucket.Names(bases), h.bucket.Names(links)...)
					count = len(names)
					if i < count {
						names = names[i : i+1]
					}
					notice(h, func() {
						for _, name := range names {
							h.bucket.Remove(name)
						}
					})
					got, err := restoredJobs(h.bucket.Connect(), latest)
					require.NoError(t, err, "without %v", names)
					require.Equal(t, want, got)
					if h.Broker != nil {
						h.stop()
					}
				}
			})
		})
	}
}

func TestCloseFailsIfItCannotReplaceADeletedBackup(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		h.start("a").catchUp()
		h.bucket.Remove(offsite.LinkName(2))
		h.bucket.SetRule(only(buckettest.Create, bases, buckettest.Fate{Fault: buckettest.Denied}))
		err := h.Close()
		require.ErrorIs(t, err, bourse.ErrStorage)
		require.ErrorContains(t, err, "403")
	})
}

// forgetful answers that it has stored a base, and has not.
type forgetful struct{ *buckettest.Bucket }

func (f forgetful) Create(ctx context.Context, name string, data []byte) error {
	if strings.HasPrefix(name, bases) {
		defer f.Remove(name)
	}
	return f.Bucket.Create(ctx, name, data)
}

func TestStoreThatLosesEveryBase(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		h.withoutBucket(func() { h.send("a") })
		h.tuning.PartBytes = 1 << 20
		h.wrap = func(b *buckettest.Bucket) bourse.Bucket { return forgetful{b} }
		h.bucket.SetRule(distant)
		h.start()
		elapse(time.Hour)
		require.Equal(t, "behind", h.stats().State)
		require.Less(t, count(h.bucket.TakeRequests(), buckettest.Create, bases), 10)
		require.ErrorContains(t, h.Close(), "a restore would fail")
	})
}

func TestRefusedDeletionIsAProblem(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		h.opts.Offsite.Keep = time.Minute
		h.bucket.SetRule(only(buckettest.Delete, "", buckettest.Fate{Fault: buckettest.Denied}))
		h.start("a").catchUp()
		require.Equal(t, "behind", h.stats().State, "before anything has expired")
		require.Regexp(t, "allow the broker to delete.*403", h.stats().Problem)
		require.True(t, h.Health().Ready)
		h.bucket.SetRule(nil)
		elapse(2 * time.Minute)
		require.Equal(t, "ok", h.stats().State)

		h.bucket.SetRule(only(buckettest.Delete, links, buckettest.Fate{Fault: buckettest.Fails}))
		for range 4 {
			h.churn(2 * int(small.BaseBytes))
			elapse(2 * time.Minute)
		}
		require.Regexp(t, "cannot be deleted.*503", h.stats().Problem)
		h.stop()
	})
}

// The store is Backblaze B2. The last upload of a crashed run lands on the claim of the next one.
func TestStoreWithoutConditionsKeepsABackup(t *testing.T) {
	inBubble(t, false, func(t *testing.T, h *host) {
		overwrites := buckettest.Always(buckettest.Fate{Fault: buckettest.Overwrites})
		h.opts.Offsite.Keep = time.Minute
		want := numbered("a", 4)
		for i, id := range want {
			h.bucket.SetRule(overwrites)
			h.start(id).churn(i * int(small.BaseBytes))
			elapse(time.Hour)
			require.Equal(t, bourse.OffsiteStats{State: "ok"}, h.stats())
			h.stop()
			h = h.another()
		}
		require.Nil(t, h.bucket.Object(offsite.LinkName(2)), "nothing has expired")

		h.tuning.BaseBytes = 1 << 20
		h.start("b").catchUp()
		h.cutPower()
		name := h.bucket.Names(links)[0]
		late := h.bucket.Object(name)
		h.bucket.Remove(name)
		h.bucket.SetRule(overwrites)
		h.start().catchUp()
		h.bucket.Put(name, late)
		h.stop()
		require.Equal(t, append(want, "b"), h.backedUp())
	})
}
