package api_test

// Goal: by default a deploy costs a schedule no run, and a schedule that was stored under other defaults can be declared as before.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

func TestDeployDoesNotSkipTheMonthlyRun(t *testing.T) {
	monthly := bourse.Schedule{Name: "bills", Cron: "@monthly", Message: bourse.Message{RoutingKey: "q", Body: []byte("bills")}}
	skipping := monthly
	skipping.CatchUp = bourse.CatchUpSkip
	calls := map[string]func(*bourse.Broker, bourse.Schedule) error{
		"Declare": func(b *bourse.Broker, s bourse.Schedule) error { return b.Declare(ctx, bourse.Queue{Name: "new"}, s) },
		"Update":  func(b *bourse.Broker, s bourse.Schedule) error { return b.Update(ctx, s) },
		"Reconcile": func(b *bourse.Broker, s bourse.Schedule) error {
			_, err := b.Reconcile(ctx, bourse.ReconcileOptions{}, s)
			return err
		},
	}
	const downtime = 31*24*time.Hour + 2*time.Minute
	for name, declare := range calls {
		t.Run(name, func(t *testing.T) {
			for _, stored := range []bourse.Schedule{monthly, skipping} {
				d := newDeploy(t, bourse.Options{}, downtime, stored)
				require.NoError(t, d.b.CheckContext(ctx, monthly))
				require.NoError(t, declare(d.b, monthly))
				require.Equal(t, []string{"bills"}, d.ran(time.Minute))
			}
			d := newDeploy(t, bourse.Options{}, downtime, skipping)
			require.NoError(t, declare(d.b, skipping))
			require.Empty(t, d.ran(time.Minute))
		})
	}
	require.Empty(t, newDeploy(t, bourse.Options{}, downtime, skipping).ran(time.Minute), "it was not declared again")
}

func TestDeclareOverSkipStillFindsConflicts(t *testing.T) {
	stored := hourly("s", "old")
	stored.CatchUp = bourse.CatchUpSkip
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"}, stored)
	before := inspect.Declarations(t, b)
	explicit := stored
	explicit.CatchUp = bourse.CatchUpOne
	for _, ds := range [][]bourse.Declaration{
		{hourly("s", "new")}, {explicit}, {hourly("s", "old"), bourse.Queue{Name: "q", MaxRetries: 3}},
	} {
		require.ErrorIs(t, b.Declare(ctx, ds...), bourse.ErrPrecondition)
		require.ErrorIs(t, b.CheckContext(ctx, ds...), bourse.ErrPrecondition)
		require.Equal(t, before, inspect.Declarations(t, b))
	}
}
