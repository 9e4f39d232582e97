package embedded

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

func TestOnlyAStoredScheduleKeepsAnAmbiguousCron(t *testing.T) {
	b, ctx := openTestBroker(t), t.Context()
	schedule := func(name, cron string) []model.Declaration {
		return []model.Declaration{model.Schedule{Name: name, Cron: cron}}
	}
	_, err := b.change(ctx, commandlog.Durably, func(dst []byte, at model.Instant) []byte {
		return machine.AppendDeclare(dst, at, b.Mode.Session(), b.opts.Limits, schedule("stored", "0 0 9 ? * 2-6"))
	})
	require.NoError(t, err)
	for _, declare := range []func([]model.Declaration) error{
		func(ds []model.Declaration) error { return b.Declare(ctx, ds) },
		func(ds []model.Declaration) error { return b.Update(ctx, ds[0]) },
		func(ds []model.Declaration) error {
			_, err := b.Reconcile(ctx, backend.ReconcileOptions{}, ds)
			return err
		},
	} {
		require.NoError(t, declare(schedule("stored", "0 0 9 ? * 2-6")))
		require.ErrorContains(t, declare(schedule("stored", "0 0 9 ? * 2-5")), "names of the days")
		require.ErrorContains(t, declare(schedule("new", "0 0 9 ? * 2-6")), "names of the days")
	}
}
