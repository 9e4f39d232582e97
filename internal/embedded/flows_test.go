package embedded

// Goal: a queue may be deleted at any moment while steps are added. Method: a context that deletes the queue when its room is checked.

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

type logPerQueue struct{ logapi.Engine }

func (logPerQueue) Placement() logapi.Placement { return logapi.ShardPerQueue }

type hookedContext struct {
	context.Context
	onDone func()
}

func (c hookedContext) Done() <-chan struct{} {
	c.onDone()
	return c.Context.Done()
}

func TestATimedStepForAQueueThatIsBeingDeleted(t *testing.T) {
	b := openWrappedBroker(t, func(e logapi.Engine) logapi.Engine { return logPerQueue{e} })
	require.NoError(t, b.Declare(t.Context(), []model.Declaration{model.Settings{Name: "q", MaxMessages: 10}.WithDefaults()}))
	x := &addition{broker: b, parking: b.Replicas.Of(model.ParkingID)}
	x.fresh.Flow = "flow"
	x.fresh.Steps = []model.NewStep{{Name: "step"}}
	x.fresh.Messages = []model.Message{{RoutingKey: "q", DeliverAt: time.Unix(1, 0)}}
	ctx := hookedContext{Context: t.Context(), onDone: func() {
		require.NoError(t, b.Delete(t.Context(), 0, []model.Declaration{model.Settings{Name: "q"}}))
	}}

	var err error
	require.NotPanics(t, func() { _, err = x.encodeSteps(ctx) })
	require.ErrorIs(t, err, engine.ErrNotFound)
}
