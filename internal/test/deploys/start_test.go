package deploys

// Goal: a start spends no needless time while nobody serves, and says what it has waited for if it is interrupted.

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/storage"
)

// SeaweedFS takes three seconds for the concurrent writes with which a start tests the store.
func TestVirtualHostsDoNotTestTheStoreDuringAHandover(t *testing.T) {
	simulate(t, serve, func(w *world) {
		w.rule = func(r buckettest.Request) buckettest.Fate {
			if r.Op == buckettest.Create && strings.Contains(r.Name, "probes/race-") {
				return buckettest.Fate{Takes: 3 * time.Second}
			}
			return buckettest.Fate{Takes: requestTime}
		}
		old := w.current(w.first(release{}))
		r := w.deploy("new", release{})
		w.must(settleTime, "the old instance hands over", func() bool { return !old.isReady() })
		w.awaitReady(r, 3*time.Second)
		w.judge(0)
	})
}

func TestAStartOutlastsAnOutageDuringItsTestOfTheStore(t *testing.T) {
	simulate(t, readme, func(w *world) {
		back := time.Now().Add(shortOutage - 100*time.Millisecond)
		w.rule = func(r buckettest.Request) buckettest.Fate {
			if r.Is(buckettest.Create, "probes/race-") && time.Now().Before(back) {
				return buckettest.Fate{Fault: buckettest.Hangs}
			}
			return buckettest.Fate{Takes: requestTime}
		}
		w.awaitReady(w.deploy("new", release{}), time.Until(back)+resumeTime)
		require.Len(w.t, w.started(), 1)
	})
}

func TestAnInterruptedStartSaysWhatItHasWaitedFor(t *testing.T) {
	simulate(t, readme, func(w *world) {
		w.rule = buckettest.Always(buckettest.Fate{}) // So the interruption meets no request.
		r := w.first(release{})
		w.current(r).kill()
		w.retire(r)
		in := &instance{w: w, replica: new(replica), name: "impatient", bucket: w.store.Connect(), disk: new(storage.MemFS), life: w.ctx}
		ctx, cancel := context.WithTimeout(w.ctx, 10*time.Second+time.Millisecond)
		defer cancel()
		_, err := bourse.NewBroker(ctx, in.options("data"))
		require.ErrorIs(w.t, err, context.DeadlineExceeded)
		require.ErrorContains(w.t, err, "waiting for the owner of the bucket")
		w.deploy("new", release{})
		w.judge(0)
	})
}
