package cli

// Goal: bourse bench generates the requested load, counts it correctly, and leaves no files behind. Method: small runs with known counts,
// and a fixed rate under the clock of testing/synctest. No test asserts a speed.

import (
	"context"
	"encoding/json"
	"io"
	"os"
	"os/signal"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

func benched(t *testing.T, options string) (m benchResult) {
	t.Helper()
	dir := t.TempDir()
	var out strings.Builder
	require.Equal(t, exitOK, runOn(console{ctx, nil, &out, io.Discard}, append(strings.Fields("bench "+options), "-json", "-dir", dir)))
	require.NoError(t, json.Unmarshal([]byte(out.String()), &m))
	require.Empty(t, files(t, dir))
	return m
}

func TestBench(t *testing.T) {
	testenv.NotQuick(t)
	m := benched(t, "-messages 500 -publishers 3 -consumers 2 -size 1.5KiB")
	require.Equal(t, []any{int64(500), int64(500), 1536, "messages"}, []any{m.Confirmed, m.Consumed, m.Size, m.Ended})
	require.GreaterOrEqual(t, benched(t, "-messages 20 -inflight 1 -consumers 0").Syncs, uint64(20), "one for each confirm")
	require.Less(t, benched(t, "-messages 200 -inflight 1 -durability transient").Syncs, uint64(20))
	m = benched(t, "-size 16MiB -consumers 0 -durability transient -messages 100")
	require.Equal(t, []any{int64(16), "backlog"}, []any{m.Confirmed, m.Ended})
	for _, options := range []string{"-size 17MiB", "-size 1x", "-size 0.5", "-publishers 0", "-rate -1", "-durability fast", "somewhere",
		"-at unix:none", "-dir none/none"} {
		status, _, errs := bourseOn(strings.Fields("bench -messages 1 " + options)...)
		require.Equal(t, exitError, status, options)
		require.Regexp(t, strings.Fields(options)[0]+"|too many", errs)
	}
}

func TestBenchKeepsItsRate(t *testing.T) {
	_, stop := signal.NotifyContext(ctx, os.Interrupt) // the first call in a process must not be in a bubble
	stop()
	synctest.Test(t, func(t *testing.T) {
		m := benched(t, "-durability memory -rate 100 -publishers 2 -duration 2995ms")
		require.Equal(t, []any{int64(300), int64(300), "duration"}, []any{m.Confirmed, m.Consumed, m.Ended})
	})
}

// The latency of a message that was due during a stall counts from its due time.
func TestBenchCountsAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &benchRun{benchOptions: benchOptions{Rate: 10}, start: time.Now()}
		pause(ctx, time.Second)
		var woke time.Duration
		for i := range 12 {
			from, _ := r.awaitNext(context.Background(), &woke)
			require.InDelta(t, time.Duration(i)*100*time.Millisecond, from, 10)
		}
	})
}

func TestBenchInterrupted(t *testing.T) {
	testenv.NotQuick(t)
	dir := t.TempDir()
	out, shows, interrupt := started(t, "bench", "-rate", "50", "-duration", "1h", "-dir", dir)
	shows("confirmed/s")
	interrupt()
	require.Regexp(t, `(?s)ended by: interrupt.*p99 ms.*publish to confirm.*publish to delivery`, out.String())
	require.Empty(t, files(t, dir))
}

func TestPercentiles(t *testing.T) {
	require.Zero(t, new(histogram).percentiles())
	for _, unit := range []time.Duration{1, 777, time.Millisecond, 2000 * time.Hour} {
		var h histogram
		for i := range time.Duration(1000) {
			h.add((1000 - i) * unit)
		}
		p := h.percentiles()
		for rank, have := range map[time.Duration]float64{500: p.P50, 900: p.P90, 990: p.P99, 999: p.P999, 1000: p.Max} {
			want := float64(rank*unit) / 1e6
			require.True(t, have >= want && have < want*1.01, "%v for %v", have, want)
		}
	}
}
