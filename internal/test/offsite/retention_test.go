package offsite_test

// Goal: the bucket keeps what a restore within Keep needs and little else, also with a store, a clock or an operator that interferes.
// Method: days of a broker in virtual time.

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/offsite"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/jobtest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestEveryTimeWithinKeepRestores(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		h.skipLease()
		const hours, keptHours = 12, 3
		h.opts.Offsite.Keep = keptHours * time.Hour
		h.start()
		ids := numbered("a", hours)
		var times []time.Time
		for hour, id := range ids {
			h.send(id)
			h.churn(hour % 3 * int(small.BaseBytes))
			h.catchUp()
			times = append(times, time.Now())
			if hour%4 == 1 {
				h.loseDisk()
			}
			elapse(time.Until(times[hour].Add(time.Hour)))
			for i := max(hour+1-keptHours, 0); i <= hour; i++ {
				got, err := restoredJobs(h.bucket, times[i])
				require.NoError(t, err)
				require.Equal(t, ids[:i+1], got)
			}
		}
		elapse(keptHours * time.Hour) // The last retention is on an idle broker.
		for i, at := range times {
			got, err := restoredJobs(h.bucket, at)
			if err == nil && i >= hours/2 {
				require.Equal(t, ids[:i+1], got)
				continue
			}
			require.ErrorIs(t, err, bourse.ErrNotFound, "hour %d", i)
			require.ErrorContains(t, err, "oldest state")
		}
	})
}

func TestErasedJobLeavesTheBucket(t *testing.T) {
	const keep = 6 * time.Hour
	for name, after := range map[string]func(h *host){
		"idle": func(*host) {},
		"closed": func(h *host) {
			h.stop()
			h.start()
		},
		"restarted before the base": func(h *host) {
			elapse(2 * time.Minute)
			h.cutPower()
			h.start()
		},
		"disk lost": func(h *host) {
			h.catchUp()
			h.loseDisk()
		},
		"a later base": func(h *host) {
			elapse(keep / 2)
			h.churn(2 * int(small.BaseBytes))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, h *host) {
				h.skipLease()
				h.opts.Offsite.Keep = keep
				h.tuning.PartBytes = 1 << 20 // The end of a part could split a secret.
				secrets := func() (found []string) {
					for _, name := range h.bucket.Names("") {
						found = append(found, jobtest.Secrets(h.bucket.Object(name))...)
					}
					return found
				}
				h.start("a")
				jobtest.FinishSecret(t, h.Broker)
				h.churn(2 * int(small.BaseBytes))
				require.NoError(t, h.EraseJob(ctx, jobtest.SecretQueue, jobtest.SecretID))
				erased := time.Now()
				after(h)
				elapse(time.Until(erased.Add(keep - time.Minute)))
				require.NotEmpty(t, secrets())
				elapse(time.Until(erased.Add(keep + keep/12 + 2*time.Minute)))
				require.Empty(t, secrets())

				elapse(2 * day)
				h.bucket.TakeRequests()
				elapse(2 * day)
				require.Empty(t, h.bucket.TakeRequests())
				h.loseDisk()
				jobtest.HasNeighbours(t, h.Broker)
				require.Equal(t, []string{"a"}, h.jobs())
			})
		})
	}
}

func TestAckedJobLeavesTheBucket(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		h.skipLease()
		const id = "a secret" // Its body is random, so compression leaves it as it is.
		inBucket := func() bool {
			has := func(name string) bool { return bytes.Contains(h.bucket.Object(name), jobBody(id)) }
			return slices.ContainsFunc(h.bucket.Names(""), has)
		}
		h.start(id)
		require.Len(t, brokertest.Drain(t, h.Broker, "kept"), 1)
		elapse(day - time.Minute)
		require.True(t, inBucket())
		elapse(day + time.Hour)
		require.False(t, inBucket())
		require.Empty(t, h.backedUp())
	})
}

func TestRetentionDuringARestore(t *testing.T) {
	for _, toTime := range []bool{false, true} {
		inBubble(t, true, func(t *testing.T, h *host) {
			h.opts.Offsite.Keep = time.Second
			h.start("a").churn(2 * int(small.BaseBytes))
			h.catchUp()
			at := map[bool]time.Time{true: time.Now()}[toTime]
			reader := h.another()
			paused := newGate(reader.bucket, buckettest.Read, bases)
			result := begin(func() error { return reader.restore(at) })
			<-paused.reached
			h.send("b")
			h.churnUntilDeleted(newestLink(t, h.bucket.Store).Number)

			paused.open()
			if toTime {
				require.ErrorContains(t, <-result, "has deleted expired objects")
				require.NoError(t, reader.restore(latest))
			} else {
				require.NoError(t, <-result)
			}
			reader.withoutBucket(func() { require.Equal(t, []string{"a", "b"}, reader.jobs()) })
		})
	}
}

// deleting is a bucket whose Delete has another result, and no effect.
type deleting struct {
	*buckettest.Bucket
	result error
}

func (d deleting) Delete(context.Context, string) error { return d.result }

func TestDeletionsThatDoNotHappen(t *testing.T) {
	testenv.NotQuick(t)
	for _, result := range []error{fs.ErrPermission, nil} {
		inBubble(t, true, func(t *testing.T, h *host) {
			h.opts.Offsite.Keep = time.Hour
			h.wrap = func(b *buckettest.Bucket) bourse.Bucket { return deleting{b, result} }
			ids := numbered("a", 4)
			h.start()
			for i, id := range ids {
				h.send(id)
				h.churn(2 * int(small.BaseBytes))
				then := time.Now()
				elapse(time.Hour)
				got, err := restoredJobs(h.bucket, then)
				require.NoError(t, err)
				require.Equal(t, ids[:i+1], got)
			}
			require.Equal(t, result != nil, strings.Contains(h.stats().Problem, "cannot be deleted"))
			h.stop()
			if result == nil {
				return
			}
			require.Contains(t, h.log.String(), "expired objects cannot be deleted")
			h.wrap = nil
			before := len(h.bucket.Names(""))
			h.start()
			elapse(time.Minute)
			require.Less(t, len(h.bucket.Names("")), before/2, "retention does not catch up")
			require.Equal(t, ids, h.backedUp())
		})
	}
}

func TestRestartsDoNotPostponeTheDailyBase(t *testing.T) {
	inBubble(t, true, func(t *testing.T, h *host) {
		h.skipLease()
		h.tuning.BaseBytes = 1 << 20
		for deploy := range 6 {
			h = h.another().start(fmt.Sprint("a", deploy))
			elapse(10 * time.Hour)
			h.stop()
		}
		require.NotEmpty(t, newestLink(t, h.bucket.Store).Base)
		require.Nil(t, h.bucket.Object(offsite.LinkName(2)), "the first link has outlived a base and Keep")
		require.Len(t, h.backedUp(), 6)
	})
}

func TestBucketIsEmptiedUnderTheBroker(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		h.skipLease()
		empty := func() {
			h.catchUp()
			for _, name := range h.bucket.Names("") {
				h.bucket.Remove(name)
			}
		}
		h.start("a")
		empty()
		h.send("b")
		h.catchUp()
		h.cutPower()
		require.ErrorIs(t, h.another().restore(latest), offsite.ErrCorrupt)
		h.start().catchUp()
		require.Equal(t, []string{"a", "b"}, h.backedUp(), "after a restart")

		empty()
		h.send("c")
		elapse(day + time.Minute)
		require.Equal(t, []string{"a", "b", "c"}, h.backedUp(), "after a day")
	})
}

func TestBaseFromTheFuture(t *testing.T) {
	inBubble(t, false, func(t *testing.T, h *host) {
		h.skipLease()
		h.opts.Clock = bourse.NewTestClock(time.Now().Add(365 * day))
		h.start("a").stop()
		h.opts.Clock = nil
		h.start("b")
		elapse(3 * day)
		require.NotEmpty(t, newestLink(t, h.bucket.Store).Base, "the daily base waits for the wrong time")
		h.bucket.TakeRequests()
		elapse(day)
		require.Empty(t, h.bucket.TakeRequests())
		require.Equal(t, []string{"a", "b"}, h.backedUp())
	})
}

func TestABusyBrokerReplacesADeletedBackup(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		h.start("a").catchUp()
		for _, name := range h.bucket.Names("") {
			h.bucket.Remove(name)
		}
		elapse(10 * time.Minute)
		h.send("b")
		elapse(time.Minute)
		require.Equal(t, []string{"a", "b"}, h.backedUp())
		require.Contains(t, h.log.String(), "something else has deleted the backup")
	})
}

// A proxy with a limit on the size of requests lets the links through, but not the parts of a base.
func TestBaseThatCannotBeUploadedIsAProblem(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		h.start("a").bucket.SetRule(only(buckettest.Create, bases, buckettest.Fate{Fault: buckettest.Fails}))
		h.churn(2 * int(small.BaseBytes))
		elapse(time.Minute)
		h.send("b")
		h.catchUp()
		logged := h.log.String()
		for _, id := range numbered("b", 5) {
			h.send(id)
			elapse(10 * time.Second)
		}
		require.Equal(t, "behind", h.stats().State)
		require.Contains(t, h.stats().Problem, "503")
		require.Equal(t, logged, h.log.String(), "each link is logged as the end of an outage")

		h.bucket.SetRule(nil)
		elapse(time.Minute)
		require.Equal(t, bourse.OffsiteStats{State: "ok", Wait: h.waits()}, h.stats())
	})
}

func TestCloseReplacesABackupThatIsKnownToBeDeleted(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *host) {
		h.start("a").catchUp()
		for _, name := range h.bucket.Names("") {
			h.bucket.Remove(name)
		}
		h.bucket.SetRule(only(buckettest.Create, bases, buckettest.Fate{Takes: 5 * time.Second}))
		elapse(10 * time.Minute)
		h.send("b")
		elapse(time.Second)
		require.Equal(t, "behind", h.stats().State, "nothing can be restored")
		h.stop()
		require.Equal(t, []string{"a", "b"}, h.backedUp())
	})
}
