package api_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// Goal: the pause and the limits of a message group last through everything that keeps a queue. internal/test/jobtest has what they do.
// Method: testdata/goldentenants is what a killed process left, with such groups both in its checkpoint and in the log behind that. It was
// made by
//
//	go test -run TestGoldenTenants ./internal/test/api -rewrite
//
// which writes nothing if the directory is there.

const goldenTenantsDir = repositoryRoot + "/testdata/goldentenants/killed"

var (
	slowTenant   = bourse.GroupLimits{Concurrency: 3, Rate: bourse.Rate{Deliveries: 1, Per: time.Hour, Burst: 1}}
	exemptTenant = bourse.GroupLimits{Concurrency: bourse.NoLimit, Rate: bourse.Rate{Deliveries: bourse.NoLimit}}
)

func makeGoldenTenants(t *testing.T, to string) {
	dir := t.TempDir()
	b, _ := goldenBroker(t, dir)
	defer b.Close()
	for _, queue := range []string{"early", "late"} {
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: queue}))
		require.NoError(t, b.PauseGroup(ctx, queue, "paused"))
		require.NoError(t, b.PauseGroup(ctx, queue, "resumed"))
		require.NoError(t, b.ResumeGroup(ctx, queue, "resumed"))
		require.NoError(t, b.SetGroupLimits(ctx, queue, "slow", slowTenant))
		require.NoError(t, b.SetGroupLimits(ctx, queue, "exempt", exemptTenant))
		for _, group := range []string{"slow", "slow", "paused"} {
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: queue, GroupID: group}))
		}
		d, err := b.Get(ctx, queue)
		require.NoError(t, err)
		require.NoError(t, d.AckSync(ctx))
		if queue == "early" {
			require.NoError(t, b.Compact(ctx))
		}
	}
	copyDir(t, dir, to)
}

func checkGoldenTenants(t *testing.T, dir string) {
	b, clock := goldenBroker(t, dir)
	defer b.Close()
	next := func(queue string) string {
		d, err := b.Get(ctx, queue)
		if err != nil {
			require.ErrorIs(t, err, bourse.ErrHeldBack)
			return "none"
		}
		return d.GroupID
	}
	for _, queue := range []string{"early", "late"} {
		listed, err := b.ConfiguredGroups(ctx, queue, "", 10)
		require.NoError(t, err)
		for i := range listed {
			listed[i].Oldest = 0
		}
		require.Equal(t, []bourse.GroupStats{
			{ID: "exempt", Limits: exemptTenant}, {ID: "paused", Backlog: 1, Ready: 1, Paused: true},
			{ID: "slow", Backlog: 1, Ready: 1, Limits: slowTenant},
		}, listed)
		require.NoError(t, b.SetGroupLimits(ctx, queue, "slow", slowTenant))
		require.Equal(t, "none", next(queue), "neither the restart nor the call has refilled the bucket")
	}
	clock.Advance(time.Hour + time.Second)
	for _, queue := range []string{"early", "late"} {
		require.Equal(t, []string{"slow", "none"}, []string{next(queue), next(queue)})
		require.NoError(t, b.ResumeGroup(ctx, queue, "paused"))
		require.Equal(t, "paused", next(queue))
	}
}

func TestGoldenTenants(t *testing.T) {
	if _, err := os.Stat(goldenTenantsDir); rewriting() && err != nil {
		makeGoldenTenants(t, goldenTenantsDir)
	}
	golden := func() string {
		dir := t.TempDir()
		copyDir(t, goldenTenantsDir, dir)
		return dir
	}
	fresh := t.TempDir()
	makeGoldenTenants(t, fresh)
	checkGoldenTenants(t, fresh)
	checkGoldenTenants(t, golden())

	closed, restored := golden(), filepath.Join(t.TempDir(), "restored")
	b, _ := goldenBroker(t, closed)
	var backup bytes.Buffer
	require.NoError(t, b.Backup(ctx, &backup))
	require.NoError(t, b.Close())
	checkGoldenTenants(t, closed)
	require.NoError(t, bourse.Restore(restored, &backup))
	checkGoldenTenants(t, restored)

	repaired := golden()
	b, _ = goldenBroker(t, repaired)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "other"}))
	brokertest.Send(t, b, "other", "to be damaged")
	require.NoError(t, b.Close())
	for name, data := range brokertest.ReadFiles(t, repaired) {
		require.NoError(t, os.WriteFile(filepath.Join(repaired, name), bytes.ReplaceAll(data, []byte("damaged"), []byte("DAMAGED")), 0o600))
	}
	report, err := bourse.Repair(ctx, repaired)
	require.NoError(t, err)
	require.NotEmpty(t, report.Losses)
	checkGoldenTenants(t, repaired)
}

func TestAChangeOfAGroupWaitsForItsFsync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := brokertest.NewSlowDisk()
		b := brokertest.Open(t, bourse.Options{Engine: brokertest.OnFS(t, disk)}, bourse.Queue{Name: "q"})
		require.NoError(t, b.PauseGroup(ctx, "q", "g"))
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", GroupID: "g"}))
		s := brokertest.Consume(t, b, "q", 1)
		disk.Hang()
		resumed := make(chan error, 1)
		go func() { resumed <- b.ResumeGroup(ctx, "q", "g") }() // ends when the disk resumes
		synctest.Wait()
		returned, stats := len(resumed), brokertest.Stats(t, b, "q")
		disk.Resume(nil)
		require.Zero(t, returned)
		require.Equal(t, 1, stats.PausedReady)
		require.NoError(t, <-resumed)
		require.Equal(t, "g", brokertest.Next(t, s).GroupID)
	})
}

func TestGroupsAreControlledAtTheMemoryLimit(t *testing.T) {
	testenv.NotQuick(t)
	synctest.Test(t, testGroupsAreControlledAtTheMemoryLimit)
}

func testGroupsAreControlledAtTheMemoryLimit(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{Engine: brokertest.OnFS(t, new(storage.MemFS)), MemoryLimit: 8 << 20}, bourse.Queue{Name: "q"})
	brokertest.Send(t, b, "q", "waits") // a broker without messages always takes one
	for i := 0; inspect.Stats(t, b).Memory.IDs < 9<<20; i++ {
		require.NoError(t, b.PauseGroup(ctx, "q", fmt.Sprintf("%0255d", i)))
	}
	published := make(chan error, 1)
	go func() { published <- b.Publish(ctx, bourse.Message{RoutingKey: "q"}) }() // ends when there is room, or with the broker
	testenv.Until(t, func() bool { return inspect.Stats(t, b).Memory.Full })
	require.Equal(t, "group_limits", inspect.Stats(t, b).Pinned[0].Use)
	for i := range brokertest.Stats(t, b, "q").PausedGroups {
		require.NoError(t, b.ResumeGroup(ctx, "q", fmt.Sprintf("%0255d", i)))
	}
	require.NoError(t, <-published)
}

func TestTooManyConfiguredGroups(t *testing.T) {
	testenv.NotQuick(t)
	b := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	for i := range bourse.MaxConfiguredGroups {
		require.NoError(t, b.PauseGroup(ctx, "q", fmt.Sprint(i)))
	}
	err := b.SetGroupLimits(ctx, "q", "one more", slowTenant)
	require.ErrorIs(t, err, bourse.ErrTooMany)
	require.ErrorContains(t, err, "resume some or clear their limits")
}
