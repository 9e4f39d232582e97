package offsite_test

// Goal: the table of costs in docs/topics/bucket.md is true, and rare full copies do not make a restore slow. Method: a broker with the
// default sizes runs each load of the table in virtual time. Its requests and bytes between two full copies are scaled to a month.

import (
	"context"
	"encoding/hex"
	"fmt"
	"iter"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/offsite"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// costRow is a load, and what it costs in a month.
type costRow struct {
	wait          bool
	rate, backlog int // jobs a second, and jobs that wait beside them

	millionPuts, gigabytes, dollars float64
}

var costTable = []costRow{
	{true, 10, 250_000, 26, 200, 132},
	{true, 10, 0, 26, 140, 132},
	{true, 1000, 0, 26, 1550, 134},
	{true, 1000, 250_000, 26, 1900, 134},
	{false, 10, 0, 2.9, 30, 14.5},
	{false, 10, 250_000, 2.9, 45, 14.5},
	{false, 1000, 0, 3, 1150, 16},
	{false, 1000, 250_000, 3, 1250, 16},
}

// longPages makes one request for a listing, as S3 does for the up to 1,000 names that a broker reads.
type longPages struct{ *buckettest.Bucket }

func (l longPages) List(ctx context.Context, prefix string) iter.Seq2[string, error] {
	for range l.Bucket.List(ctx, prefix) {
		break
	}
	return relisting{l.Bucket, func(names []string) ([]string, error) { return names, nil }}.List(ctx, prefix)
}

type signUp struct{ Token string }

// enqueueSignUps enqueues jobs with 200 bytes of arguments that do not compress, all at once.
func enqueueSignUps(h *host, queue string, n int, random *rand.ChaCha8, calls *sync.WaitGroup) {
	kind := bourse.Kind[signUp]{Name: "sign-up", Queue: queue}
	for range n {
		var token [94]byte
		_, _ = random.Read(token[:]) // It cannot fail.
		calls.Go(func() {
			if _, err := kind.Enqueue(ctx, h.Broker, signUp{hex.EncodeToString(token[:])}); err != nil {
				h.t.Error(err)
			}
		})
	}
}

// The default size has the first row, with all sizes divided by the same factor, which leaves the bytes of a month as they are.
func TestCosts(t *testing.T) {
	testenv.NotQuick(t)
	scale := testenv.Size(16, 1)
	for _, row := range costTable[:testenv.Size(1, len(costTable))] {
		t.Run(fmt.Sprintf("wait=%t rate=%d backlog=%d", row.wait, row.rate, row.backlog), func(t *testing.T) {
			inBubble(t, row.wait, func(t *testing.T, h *host) {
				h.tuning = offsite.Tuned{}
				if scale > 1 {
					h.tuning = offsite.Tuned{BaseBytes: int64(64 << 20 / scale), SegmentBytes: storage.DefaultSegmentBytes / scale}
				}
				h.wrap = func(b *buckettest.Bucket) bourse.Bucket { return longPages{b} }
				row.backlog /= scale
				got, beforeBase := h.measureCosts(row)

				reader := h.another()
				reader.bucket = h.bucket.After(beforeBase)
				reader.bucket.SetRule(distant)
				began := time.Now()
				require.NoError(t, reader.restore(latest))
				t.Logf("%+v; the longest restore has %d requests, and takes %v", got, len(reader.bucket.TakeRequests()), time.Since(began))
				require.Less(t, time.Since(began), time.Second+15*time.Second/time.Duration(scale))
				require.InEpsilon(t, row.millionPuts, got.millionPuts, 0.05)
				require.InEpsilon(t, row.gigabytes, got.gigabytes, 0.15)
				require.InEpsilon(t, row.dollars, got.dollars, 0.05)
			})
		})
	}
}

// measureCosts runs a load. It also returns the number of the store's changes before the link that names the last base.
func (h *host) measureCosts(row costRow) (got costRow, beforeBase int) {
	const tick = 100 * time.Millisecond
	random := rand.NewChaCha8([32]byte{})
	var calls sync.WaitGroup
	require.NoError(h.t, h.start().Declare(ctx, bourse.JobQueue("mail"), bourse.JobQueue("later")))
	for left := row.backlog; left > 0; left -= 1000 {
		enqueueSignUps(h, "later", min(left, 1000), random, &calls)
		calls.Wait()
	}
	_, err := h.StartWork(ctx, "mail", func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{Concurrency: 64})
	require.NoError(h.t, err)
	elapse(time.Second)

	seen, base := len(h.bucket.Changes()), newestLink(h.t, h.bucket.Store).Base
	runUntilBase := func() {
		for {
			for ; seen < len(h.bucket.Changes()); seen++ {
				if info, err := offsite.Inspect(h.bucket.Changes()[seen].Data); err == nil && info.Base != base {
					base = info.Base
					return
				}
			}
			enqueueSignUps(h, "mail", row.rate/int(time.Second/tick), random, &calls)
			elapse(tick)
		}
	}
	runUntilBase()
	h.bucket.TakeRequests()
	began := time.Now()
	runUntilBase()
	// Without a backlog the size of a base depends on how full the last segment is, so the time must cover several segments.
	for row.backlog == 0 && time.Since(began) < 100_000*time.Second/time.Duration(row.rate) {
		runUntilBase()
	}
	perMonth := float64(30*day) / float64(time.Since(began))
	got = costRow{wait: row.wait, rate: row.rate, backlog: row.backlog}
	for _, r := range h.bucket.TakeRequests() {
		got.gigabytes += perMonth * float64(r.Bytes) / 1e9
		switch {
		case r.Op == buckettest.Delete:
		case r.Op == buckettest.Read:
			got.dollars += perMonth * 0.4 / 1e6
		default: // A listing has the price of a PUT.
			got.millionPuts += perMonth / 1e6
		}
	}
	got.dollars += 5*got.millionPuts + 0.023*got.gigabytes/30 // An object is kept for a day.
	calls.Wait()
	h.stop()
	return got, seen
}
