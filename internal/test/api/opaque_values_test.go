package api_test

// Goal: no value is stored as {} because its fields are unexported. Method: every way to store a value, crossed with such values.

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
)

type (
	opaqueValue     struct{ id int }
	exportingValue  struct{ ID int }
	pointerEncoding struct{ id int }
)

func (*pointerEncoding) MarshalJSON() ([]byte, error) { return []byte("{}"), nil }

func TestOpaqueValuesAreRefused(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q", Status: bourse.StatusMemory{Window: time.Hour}})
	inJob := func(h func(*bourse.Delivery) error) error {
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q"}))
		d, err := b.Get(ctx, "q")
		require.NoError(t, err)
		defer d.Ack()
		return h(d)
	}
	inRun := func(h func(context.Context, *durable.Run) error) error {
		return inJob(func(d *bourse.Delivery) error {
			return durable.Handler(func(ctx context.Context, r *durable.Run, _ any) error { return h(ctx, r) })(ctx, nil, d)
		})
	}
	ways := map[string]func(v any) error{
		"arguments": func(v any) error {
			_, err := bourse.Kind[any]{Name: "k", Queue: "q"}.Message(v)
			return err
		},
		"result": func(v any) error {
			h := bourse.WithResult(func(context.Context, int, *bourse.Delivery) (any, error) { return v, nil })
			return inJob(func(d *bourse.Delivery) error { return h(ctx, 0, d) })
		},
		"signal": func(v any) error {
			return inJob(func(d *bourse.Delivery) error { return durable.Signal(ctx, b, "q", d.ID, "go", v) })
		},
		"step": func(v any) error {
			return inRun(func(ctx context.Context, r *durable.Run) error {
				_, err := durable.Step(ctx, r, "step", func(context.Context) (any, error) { return v, nil })
				return err
			})
		},
	}
	refused := []any{
		opaqueValue{}, opaqueValue{1}, &opaqueValue{1}, []opaqueValue{{1}}, map[string]any{"a": opaqueValue{1}}, pointerEncoding{1},
		struct{ Price opaqueValue }{opaqueValue{1}}, struct{ opaqueValue }{opaqueValue{1}},
	}
	for name, store := range ways {
		for _, v := range refused {
			require.ErrorContains(t, store(v), "has no exported field", "%s %#v", name, v)
		}
		for _, v := range []any{
			nil, "{}", struct{}{}, struct{ _ int }{}, time.Unix(1, 0), &pointerEncoding{1}, map[string]int{}, &struct{ Mu sync.Mutex }{},
			struct{ exportingValue }{},
			struct {
				opaqueValue
				ID int `json:",omitempty"`
			}{opaqueValue: opaqueValue{1}},
		} {
			require.NoError(t, store(v), "%s %#v", name, v)
		}
	}
	err := inRun(func(ctx context.Context, r *durable.Run) error { return durable.Continue[any](ctx, r, opaqueValue{1}) })
	require.ErrorContains(t, err, "has no exported field")
}
