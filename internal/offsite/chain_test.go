package offsite

// Goal: the requests of a chain survive a faulty Bucket, a claim gets through, and searches and retention find the right links. Method:
// chains of empty links in a simulated bucket, in virtual time.

import (
	"context"
	"errors"
	"io/fs"
	"iter"
	"log/slog"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/offsite/logcopy"
	"github.com/boursemq/bourse/internal/test/buckettest"
)

func clientOf(b Bucket) client { return newClient(b, slog.New(slog.DiscardHandler)) }

// putChain stores the objects that shape describes: c for a claim, l for a link, and b for a link with a new base. Object n has the time n.
func putChain(b *buckettest.Bucket, shape string) *link {
	l := link{Floor: 2, From: logcopy.Beginning, End: logcopy.Beginning, Base: base{First: 2}}
	for i, kind := range shape {
		n := uint64(i + 1)
		if kind == 'c' {
			b.Put(LinkName(n), (&link{Flags: isClaim, Number: n}).encode())
			l.Opened = n + 1
			continue
		}
		l.Number = n
		l.Time = time.Unix(int64(n), 0)
		if kind == 'b' {
			l.Base = base{Number: n, ID: 1, Parts: 1, First: n, Time: l.Time}
			b.Put(l.Base.partName(0), []byte{0})
		}
		b.Put(LinkName(n), l.encode())
	}
	return &l
}

// faultyRead runs fault in place of its first Read.
type faultyRead struct {
	Bucket
	fault func() error
	done  *atomic.Bool
}

func (f faultyRead) Read(ctx context.Context, name string) ([]byte, error) {
	if !f.done.Swap(true) {
		return nil, f.fault()
	}
	return f.Bucket.Read(ctx, name)
}

func TestAFaultyBucketIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		never := make(chan struct{})
		defer close(never)
		for name, fault := range map[string]func() error{
			"error":     func() error { return errors.New("503") },
			"panic":     func() error { panic("bug") },
			"nil error": func() error { return (*fs.PathError)(nil) },
			"goexit": func() error {
				runtime.Goexit()
				return nil
			},
			"hang": func() error {
				<-never
				return nil
			},
		} {
			b := buckettest.New()
			b.Put("x", []byte("data"))
			got, err := clientOf(faultyRead{b, fault, new(atomic.Bool)}).within(time.Minute).read(t.Context(), "x")
			require.NoError(t, err, name)
			require.Equal(t, "data", string(got), name)
		}
	})
}

func TestAForbiddenRequestIsNotRetried(t *testing.T) {
	forbidden := func() error { return fs.ErrPermission }
	_, err := clientOf(faultyRead{buckettest.New(), forbidden, new(atomic.Bool)}).read(t.Context(), "x")
	require.ErrorIs(t, err, fs.ErrPermission)
	require.NotErrorIs(t, err, errMissing)
}

// oldestFirst lists in descending order.
type oldestFirst struct{ *buckettest.Bucket }

func (o oldestFirst) List(_ context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for _, name := range slices.Backward(o.Names(prefix)) {
			if !yield(name, nil) {
				return
			}
		}
	}
}

func TestAStoreThatDoesNotSortIsRefused(t *testing.T) {
	b := buckettest.New()
	putChain(b, "clll")
	_, err := clientOf(oldestFirst{b}).head(t.Context())
	require.ErrorIs(t, err, engine.ErrInvalid)
}

func TestAClaimOvertakesABusyWriter(t *testing.T) {
	for _, takes := range []time.Duration{time.Millisecond, 50 * time.Millisecond, 100 * time.Millisecond, 700 * time.Millisecond} {
		for phase := range 7 {
			synctest.Test(t, func(t *testing.T) {
				old := buckettest.New()
				newcomer := old.Connect()
				old.SetRule(buckettest.Always(buckettest.Fate{Takes: takes}))
				newcomer.SetRule(buckettest.Always(buckettest.Fate{Takes: takes}))
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				fencedAt := make(chan uint64, 1)
				go func() {
					var s links
					l := *sampleLink()
					for ; ctx.Err() == nil; l.Number++ {
						time.Sleep(max(time.Until(s.notBefore), time.Until(s.began.Add(awaitedInterval))))
						began := time.Now()
						if clientOf(old).create(ctx, LinkName(l.Number), l.encode()) != nil {
							break
						}
						s.pace(began, time.Now())
					}
					fencedAt <- l.Number
				}()
				time.Sleep(2*time.Second + takes*time.Duration(phase)/7)
				number, err := clientOf(newcomer).claim(ctx, 1)
				require.NoError(t, err)
				require.Less(t, number, uint64(2*maxBurst))
				require.Equal(t, number, <-fencedAt)
			})
		}
	}
}

func TestALateClaimOnADeletedNumberIsRepeated(t *testing.T) {
	b := buckettest.New()
	putChain(b, "cl")
	var paused atomic.Bool
	b.SetRule(func(r buckettest.Request) buckettest.Fate {
		if r.Op == buckettest.Create && !paused.Swap(true) {
			putChain(b, "cllllbll")
			b.Remove(r.Name)
		}
		return buckettest.Fate{}
	})
	number, err := clientOf(b).claim(t.Context(), 1)
	require.NoError(t, err)
	require.Equal(t, uint64(9), number)
}

func TestAClaimWhoseAnswersAreAllLostEnds(t *testing.T) {
	b := buckettest.New()
	b.SetRule(buckettest.Always(buckettest.Fate{Fault: buckettest.Repeated}))
	number, err := clientOf(b).claim(t.Context(), 1)
	require.NoError(t, err)
	require.Equal(t, LinkName(number), b.Names(linkPrefix)[0])
}

const shape = "cllclblccllbllcllblc"

// lastLinkOf returns the last number up to n that is no claim.
func lastLinkOf(n int) uint64 {
	for shape[n-1] == 'c' {
		n--
	}
	return uint64(n)
}

func TestEachTimeFindsItsLinkOrSaysWhyNot(t *testing.T) {
	for damaged := 0; damaged <= len(shape); damaged++ {
		b := buckettest.New()
		putChain(b, shape)
		if damaged > 0 {
			b.Put(LinkName(uint64(damaged)), []byte("garbage"))
		}
		for n := 3; n <= len(shape); n++ {
			l, err := clientOf(b).linkFor(t.Context(), time.Unix(int64(n), 0))
			if want := lastLinkOf(n); err == nil {
				require.Equal(t, want, l.Number, "time %d, damaged %d", n, damaged)
			} else if errors.Is(err, engine.ErrNotFound) { // The first link of an earlier base counts as expired.
				require.True(t, damaged > 0 && (damaged == 2 || shape[damaged-1] == 'b'), "time %d, damaged %d: %v", n, damaged, err)
			} else {
				require.ErrorIs(t, err, ErrCorrupt)
				require.True(t, want <= uint64(damaged) && (damaged <= n || want < uint64(n)), "time %d, damaged %d: %v", n, damaged, err)
			}
		}
	}
	b := buckettest.New()
	putChain(b, shape)
	_, err := clientOf(b).linkFor(t.Context(), time.Unix(1, 0))
	require.ErrorIs(t, err, engine.ErrNotFound)
	require.ErrorContains(t, err, showTime(time.Unix(2, 0)))
}

func TestRetentionKeepsClaimsAndWhatATimeNeeds(t *testing.T) {
	for at := 1; at <= len(shape); at++ {
		b := buckettest.New()
		head := putChain(b, shape)
		b.Put(basePrefix+"0000000000000001.txt", []byte("not ours"))
		var floor atomic.Uint64
		require.NoError(t, clientOf(b).deleteBefore(t.Context(), head, time.Unix(int64(at), 0), &floor))
		first := 0
		for i, kind := range shape[:at] {
			if kind == 'b' {
				first = i + 1
			}
		}
		require.Equal(t, uint64(first), floor.Load())
		for i, kind := range shape {
			n := uint64(i + 1)
			require.Equal(t, kind == 'c' || i+1 >= first, b.Object(LinkName(n)) != nil, "time %d, object %d", at, n)
			require.Equal(t, kind == 'b' && i+1 >= first, b.Object((&base{Number: n, ID: 1}).partName(0)) != nil, "time %d, base %d", at, n)
		}
		require.NotNil(t, b.Object(basePrefix+"0000000000000001.txt"))
	}
}
