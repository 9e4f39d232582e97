package admin_test

// Goal: the state of the bucket and the time of the last backup show in the overview and in the metrics. Method: a simulated bucket that
// fails, and a second broker on it.

import (
	"io"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/admintest"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/buckettest"
)

func (f *fixture) scrape() admintest.Metrics { return admintest.Scrape(f.t, admin.Metrics(f.b)) }

// freshOverview does not come from the handler's cache.
func (f *fixture) freshOverview() object {
	f.h = admin.Handler(f.b, admin.Options{BehindLogin: true})
	return f.ok("GET /overview")
}

func TestTheLagOfTheBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket := buckettest.New()
		f := newFixtureWith(t, bourse.Options{Dir: t.TempDir(), Offsite: bourse.Offsite{Bucket: bucket}}, bourse.Queue{Name: "q"})
		time.Sleep(time.Minute)
		f.freshOverview().has(t, `{"offsite.state":"ok","offsite.lag_ms":0,"offsite.wait":false,"problems":[]}`)

		bucket.SetRule(buckettest.Always(buckettest.Fate{Fault: buckettest.Fails}))
		require.NoError(t, f.b.Declare(f.ctx, bourse.Queue{Name: "later"}))
		time.Sleep(time.Minute)
		f.freshOverview().has(t, `{"offsite.state":"behind","problems.0.kind":"offsite_behind","problems.0.severity":"error"}`)
		f.scrape().Has(t, map[string]float64{"offsite_behind": 1, "offsite_replaced": 0})
		require.InDelta(t, 60, f.scrape().Series["offsite_lag_seconds"], 2)

		bucket.SetRule(nil)
		time.Sleep(time.Minute)
		f.freshOverview().has(t, `{"offsite.state":"ok","problems":[]}`)
		f.scrape().Has(t, map[string]float64{"offsite_behind": 0, "offsite_lag_seconds": 0})
	})
}

func TestAReplacedInstanceSaysSo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket := buckettest.New()
		old, err := bourse.NewBroker(t.Context(), bourse.Options{Dir: t.TempDir(), Offsite: bourse.Offsite{Bucket: bucket, Wait: true}})
		require.NoError(t, err)
		defer old.Close()
		brokertest.Open(t, bourse.Options{Dir: t.TempDir(), Offsite: bourse.Offsite{Bucket: bucket.Connect(), Wait: true}})
		require.ErrorIs(t, old.Declare(t.Context(), bourse.Queue{Name: "q"}), bourse.ErrStorage)
		f := &fixture{t: t, ctx: t.Context(), b: old}
		f.freshOverview().has(t, `{"offsite.state":"replaced","offsite.wait":true,"problems.0.kind":"offsite_replaced"}`)
		f.scrape().Has(t, map[string]float64{"offsite_behind": 0, "offsite_replaced": 1})
	})
}

func TestTheTimeOfTheLastBackup(t *testing.T) {
	f := newFixtureWith(t, bourse.Options{Dir: t.TempDir()})
	f.scrape().Has(t, map[string]float64{"last_backup_timestamp_seconds": 0})
	require.NotContains(t, f.scrape().Series, "offsite_lag_seconds")
	require.NoError(t, f.b.Backup(f.ctx, io.Discard))
	complete := f.clock.Now()
	f.clock.Advance(time.Hour)
	r, broken := io.Pipe()
	r.CloseWithError(iotest.ErrTimeout)
	require.Error(t, f.b.Backup(f.ctx, broken))
	f.scrape().Has(t, map[string]float64{"last_backup_timestamp_seconds": float64(complete.Unix())})
	f.freshOverview().has(t, `{"last_backup":"2030-01-01T00:00:00Z","offsite":null}`)
}
