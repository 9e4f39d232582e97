package offsite_test

// Goal: uploads resume within 3 seconds of a store that has swallowed requests, and neither a slow store nor delete markers stop a start.
// Method: one broker in virtual time. Package deploys has the outages of several.

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestUploadsResumeWithTheStore(t *testing.T) {
	step := time.Duration(testenv.Size(4300, 300)) * time.Millisecond
	for length := step; length < 2*silence+step; length += step {
		t.Run(length.String(), func(t *testing.T) {
			inBothModes(t, func(t *testing.T, h *host) {
				h.start("a").catchUp()
				elapse(7 * length % beat)
				h.swallow(length)
				confirm := h.PublishAsync(ctx, job("kept", "b"))
				elapse(length + 3*time.Second)
				require.Equal(t, []string{"a", "b"}, h.backedUp())
				for range 60 {
					require.True(t, h.Health().Ready)
					require.Equal(t, "ok", h.stats().State)
					elapse(time.Second)
				}
				require.NoError(t, confirm.Wait(ctx))
				h.stop()
			})
		})
	}
}

// Amazon answers 409 to a conditional write while another for that name is under way.
func TestARepeatCancelsNoEarlierAttempt(t *testing.T) {
	inBubble(t, true, func(t *testing.T, h *host) {
		var sent atomic.Bool
		h.start("a").bucket.SetRule(func(r buckettest.Request) buckettest.Fate {
			switch {
			case !r.Is(buckettest.Create, links):
				return buckettest.Fate{}
			case sent.Swap(true):
				return buckettest.Fate{Fault: buckettest.Fails}
			}
			return buckettest.Fate{Takes: 9 * time.Second}
		})
		limited, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		require.NoError(t, h.Publish(limited, job("kept", "b")))
	})
}

func TestALargeUploadIsSentAtMostTwiceAtOnce(t *testing.T) {
	inBubble(t, true, func(t *testing.T, h *host) {
		h.tuning.SegmentBytes = 4 << 20
		h.tuning.BaseBytes = 1 << 30
		h.opts.Compression = bourse.CompressOff
		h.start().bucket.SetRule(only(buckettest.Create, links, buckettest.Fate{Takes: 13 * time.Second}))
		h.bucket.TakeRequests()
		body := make([]byte, 0, 1<<20+1<<13)
		for i := 0; len(body) < 1<<20; i++ {
			body = append(body, jobBody(fmt.Sprint(i))...)
		}
		require.NoError(t, h.Publish(ctx, bourse.Message{RoutingKey: "hot", Body: body}))
		isSmall := func(r buckettest.Request) bool { return r.Bytes < 1<<20 }
		require.Len(t, slices.DeleteFunc(h.bucket.TakeRequests(), isSmall), 2)
	})
}

// versioned counts the listings that go on past the last entry of the lease, where a store with versioning has its delete markers.
type versioned struct {
	*buckettest.Bucket
	scans *atomic.Int32
}

func (v versioned) List(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for name, err := range v.Bucket.List(ctx, prefix) {
			if !yield(name, err) {
				return
			}
		}
		if strings.HasPrefix(entries, prefix) {
			v.scans.Add(1)
		}
	}
}

func TestNoListingScansTheMarkersOfTheLease(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		h.start("a")
		var scans atomic.Int32
		for _, end := range []func(*host){(*host).stop, (*host).cutPower, nothing} {
			elapse(time.Minute)
			end(h)
			if h.Broker != nil && !h.waits() {
				continue
			} else if h.Broker != nil {
				h = h.another()
			}
			h.wrap = func(b *buckettest.Bucket) bourse.Bucket { return versioned{b, &scans} }
			h.start()
		}
		elapse(time.Minute)
		require.Zero(t, scans.Load())
		require.Len(t, h.bucket.Names(entries), 2, "the entries of earlier runs are deleted")
	})
}

func TestASlowListingIsWaitedFor(t *testing.T) {
	testenv.NotQuick(t)
	for _, prefix := range []string{entries, ""} {
		for name, before := range map[string]func(*host){"closed": (*host).stop, "running": nothing} {
			t.Run(name+"/"+prefix, func(t *testing.T) {
				inBothModes(t, func(t *testing.T, h *host) {
					before(h.start("a"))
					if h.Broker != nil && !h.waits() {
						return
					}
					next := h.another()
					next.bucket.SetRule(only(buckettest.List, prefix, buckettest.Fate{Takes: 2 * time.Minute}))
					watchdog := time.AfterFunc(time.Hour, func() { next.bucket.SetRule(nil) })
					next.start("b").catchUp()
					require.True(t, watchdog.Stop(), "the start does not end")
					require.Equal(t, []string{"a", "b"}, next.backedUp())
					require.Contains(t, next.log.String(), "delete markers")
				})
			})
		}
	}
}

func TestASlowListingEndsWithItsContext(t *testing.T) {
	inBubble(t, true, func(t *testing.T, h *host) {
		h.bucket.SetRule(only(buckettest.List, entries, buckettest.Fate{Fault: buckettest.Hangs}))
		limited, cancel := context.WithTimeout(ctx, time.Hour)
		defer cancel()
		backup := bourse.Offsite{Bucket: on(small, h.bucket, h.disk), Wait: true}
		_, err := bourse.NewBroker(limited, bourse.Options{Dir: dataDir, Offsite: backup})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "cannot list lease/")
		require.Less(t, count(h.bucket.TakeRequests(), buckettest.List, entries), 20)
	})
}
