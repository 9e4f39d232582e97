package brokertest

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// Program is what a program declares at each start. Its backlog is in "q".
func Program() []bourse.Declaration {
	return []bourse.Declaration{
		bourse.Exchange{Name: "x"}, bourse.Queue{Name: "q", MaxRetries: 7}, bourse.Binding{Exchange: "x", Queue: "q"},
		bourse.Queue{Name: "expiring", Expires: time.Hour}, bourse.Schedule{Name: "daily", Every: 24 * time.Hour},
		bourse.Schedule{Name: "skipping", Every: 24 * time.Hour},
	}
}

var tenantLimits = bourse.GroupLimits{Rate: bourse.Rate{Deliveries: 5}}

// Install gives b the declarations of Program at version 1. By then "q" was updated once, and is paused. So is one of its message
// groups, which has limits too. One schedule is stored with CatchUpSkip, which only a disk with free space can replace by the default.
func Install(ctx context.Context, t *testing.T, b *bourse.Broker) {
	t.Helper()
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	_, err := b.Reconcile(ctx, bourse.ReconcileOptions{Version: 1}, Program()...)
	require.NoError(t, err)
	require.NoError(t, b.Update(ctx, bourse.Schedule{Name: "skipping", Every: 24 * time.Hour, CatchUp: bourse.CatchUpSkip}))
	require.NoError(t, b.Pause(ctx, "q"))
	require.NoError(t, b.PauseGroup(ctx, "q", "tenant"))
	require.NoError(t, b.SetGroupLimits(ctx, "q", "tenant", tenantLimits))
}

// StartOnFullDisk makes the calls of a program that starts after Install, and consumes one message. The disk must stay full meanwhile.
func StartOnFullDisk(ctx context.Context, t *testing.T, b *bourse.Broker) {
	t.Helper()
	reconcile := func(version uint64, ds ...bourse.Declaration) ([]bourse.Change, error) {
		return b.Reconcile(ctx, bourse.ReconcileOptions{Version: version, Prune: true}, ds...)
	}
	for _, version := range []uint64{0, 1, 3} {
		changes, err := reconcile(version, Program()...)
		require.NoError(t, err, "version %d", version)
		require.Empty(t, changes)
	}
	changed := bourse.Queue{Name: "q", MaxRetries: 8}
	changes, err := reconcile(2, changed)
	require.NoError(t, err, "version 3 is remembered")
	require.Empty(t, changes)
	require.NoError(t, b.Declare(ctx, Program()...))
	require.NoError(t, b.Update(ctx, Program()[1]))
	require.NoError(t, b.Update(ctx, Program()[4]))
	require.NoError(t, b.Update(ctx, Program()[5]))

	replies := bourse.Queue{Name: "replies", Transient: true, Exclusive: true}
	changes, err = reconcile(3, append(Program(), replies)...)
	require.NoError(t, err)
	require.Equal(t, []bourse.Change{{Kind: bourse.ChangeCreate, Declaration: replies}}, changes)
	replies.Name = "more replies"
	require.NoError(t, b.Declare(ctx, append(Program(), replies)...))
	require.NoError(t, b.CheckContext(ctx, replies))

	_, err = reconcile(4, slices.Replace(Program(), 1, 2, bourse.Declaration(changed))...)
	require.ErrorIs(t, err, bourse.ErrDiskFull)
	require.ErrorIs(t, b.Update(ctx, changed), bourse.ErrDiskFull)
	require.ErrorIs(t, b.Declare(ctx, append(Program(), bourse.Queue{Name: "new"})...), bourse.ErrDiskFull)
	require.NoError(t, b.CheckContext(ctx, Program()...))

	require.NoError(t, b.PauseGroup(ctx, "q", "tenant"))
	require.NoError(t, b.SetGroupLimits(ctx, "q", "tenant", tenantLimits))
	require.ErrorIs(t, b.PauseGroup(ctx, "q", "another"), bourse.ErrDiskFull)
	require.ErrorIs(t, b.SetGroupLimits(ctx, "q", "tenant", bourse.GroupLimits{Concurrency: 2}), bourse.ErrDiskFull)
	require.NoError(t, b.ResumeGroup(ctx, "q", "tenant"))
	require.NoError(t, b.SetGroupLimits(ctx, "q", "tenant", bourse.GroupLimits{}))

	require.NoError(t, b.Resume(ctx, "q"))
	s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: 1})
	require.NoError(t, err)
	d, err := s.Next(ctx)
	require.NoError(t, err)
	require.NoError(t, d.AckSync(ctx))
	require.NoError(t, s.Close())
}
