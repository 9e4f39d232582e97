package suites_test

// Goal: the formula under "Disk usage" in docs/reference/limits.md holds with a large Preallocate, where drained segments are kept for
// reuse besides the prepared ones. Method: a burst of several times Preallocate is drained. Segments have a sixteenth of their usual size,
// and so has the formula's constant.

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestSpaceWithPreallocate(t *testing.T) {
	testenv.NotQuick(t)
	const segment, preallocate, constant, bodyBytes = 1 << 20, 12 << 20, 4 << 20, 64 << 10
	dir := t.TempDir()
	e, err := bourse.NewLocalEngine(dir, bourse.LocalOptions{SegmentBytes: segment, Preallocate: preallocate})
	require.NoError(t, err)
	b := open(t, bourse.Options{Engine: e}, bourse.Queue{Name: "q"})
	burst := slices.Repeat([]bourse.Message{{RoutingKey: "q", Body: noise(1, bodyBytes)}}, 3*preallocate/bodyBytes)
	require.NoError(t, b.PublishBatch(ctx, burst))
	require.GreaterOrEqual(t, size(t, dir), int64(3*preallocate))

	s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
	require.NoError(t, err)
	for range burst {
		require.NoError(t, next(t, s).Ack())
	}
	testenv.Until(t, func() bool { return size(t, dir) <= 2*preallocate+constant })
	require.NoError(t, b.Close())
}
