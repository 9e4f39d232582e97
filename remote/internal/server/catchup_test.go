package server

// Goal: while a program or its server is being upgraded, neither its old nor its new processes fail to declare a schedule without a policy.

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func TestDeclareOverSkipByServer(t *testing.T) {
	for name, want := range map[string]bourse.CatchUp{"new": bourse.CatchUpOne, "old": bourse.CatchUpSkip} {
		t.Run(name, func(t *testing.T) {
			if name == "old" {
				WithoutFeature(t, protocol.NeedSafeDefaults.Name)
			}
			s := bourse.Schedule{Name: "s", Every: time.Hour, CatchUp: bourse.CatchUpSkip}
			brokertest.Bubble(t, bourse.Options{}, []bourse.Declaration{s}, func(t *testing.T, b *bourse.Broker) {
				c := clientOf(t, b, slog.New(slog.DiscardHandler))
				defer func() { require.NoError(t, c.Close()) }()
				require.NoError(t, c.Declare(t.Context(), bourse.Schedule{Name: "s", Every: time.Hour}))
				require.Equal(t, want, inspect.Declarations(t, b)[0].(bourse.Schedule).CatchUp)
				if name == "new" {
					require.ErrorIs(t, c.Declare(t.Context(), s), bourse.ErrPrecondition)
				}
			})
		})
	}
}

func TestTheDefaultOfAnOldClientMatchesCatchUpOne(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{}, bourse.Schedule{Name: "s", Every: time.Hour})
	on := backend.PartsOf(b).Backend
	old := &session{Server: &Server{backend: on}, known: protocol.KnownSettings(nil)}
	for _, call := range []func(context.Context, []model.Declaration) error{on.Declare, on.Check} {
		sent := func(every time.Duration) []model.Declaration {
			return []model.Declaration{model.Schedule{Name: "s", Every: every}}
		}
		require.NoError(t, old.matchingCatchUp(t.Context(), sent(time.Hour), call))
		require.ErrorIs(t, old.matchingCatchUp(t.Context(), sent(time.Minute), call), bourse.ErrPrecondition)
	}
}
