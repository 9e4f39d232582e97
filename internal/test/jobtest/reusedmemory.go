package jobtest

// Goal: no call uses its caller's memory after it has returned. Method: the memory is overwritten at once, in each circumstance in which a
// broker needs a message later. TestEveryCallThatSharesMemoryIsClassified fails for a new call that takes a slice, a map or a pointer.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
)

// reusable returns a message with all fields that share memory. A large body is compressed.
func reusable(exchange, key string, bodyBytes int) bourse.Message {
	return bourse.Message{
		Exchange: exchange, RoutingKey: key, Timeout: time.Hour, Body: bytes.Repeat([]byte("b"), bodyBytes),
		Headers: map[string]any{"text": "a", "bytes": []byte("b")}, Retry: &bourse.Backoff{Pauses: []time.Duration{time.Minute}},
		Properties: []byte("properties"), MoreKeys: []string{"second"},
	}
}

func overwrite(m *bourse.Message) {
	header, _ := m.Headers["bytes"].([]byte)
	clear(header)
	clear(m.Headers)
	clear(m.Body)
	clear(m.Properties)
	clear(m.MoreKeys)
	clear(m.Retry.Pauses)
}

// take waits for the next message of a queue, and acks it.
func (c *callers) take(queue string) *bourse.Delivery {
	c.Helper()
	c.awaitStats(queue, func(s bourse.QueueStats) bool { return s.Ready > 0 })
	d := c.get(queue)
	require.NoError(c, d.AckSync(c.ctx))
	return d
}

func (c *callers) requireIntact(d *bourse.Delivery, bodyBytes int, what string) {
	c.Helper()
	want := reusable("", "", bodyBytes)
	require.True(c, bytes.Equal(want.Body, d.Body), "the body: %s", what)
	require.Equal(c, []any{want.Headers, want.Properties, want.Retry.Pauses, want.Timeout},
		[]any{d.Headers, d.Properties, d.Retry.Pauses, d.Timeout}, what)
}

// awaitBlocked waits until a publish of b waits at a queue.
func (c *callers) awaitBlocked(b *bourse.Broker, queue string) {
	c.Helper()
	(&callers{T: c.T, ctx: c.ctx, all: []*bourse.Broker{b}}).awaitStats(queue, func(s bourse.QueueStats) bool { return s.Waiting > 0 })
}

func reusedMessages(c *callers) {
	full := bourse.Queue{Name: c.r, MaxMessages: 1, Overflow: bourse.Block}
	other, from, alternate := c.q+".other", c.q+".from", c.x+".alternate"
	c.declare(bourse.Queue{Name: c.q, AtomicSet: c.q}, bourse.Queue{Name: from, AtomicSet: c.q}, bourse.Queue{Name: other},
		bourse.Exchange{Name: c.x, Kind: bourse.Direct, Alternate: alternate}, bourse.Exchange{Name: alternate, Kind: bourse.Direct},
		bourse.Binding{Exchange: alternate, Queue: c.q, Key: "second"}, bourse.Binding{Exchange: c.x, Queue: other, Key: "both"})
	for i, way := range publishWays {
		for _, size := range []int{10, 100 << 10} {
			m := reusable("", c.q, size)
			outcome := way.start(c.ctx, c.next(), from, m)
			overwrite(&m)
			require.NoError(c, outcome(), way.method)
			c.requireIntact(c.take(c.q), size, way.method)
		}
		if !way.is(asynchronous) {
			continue
		}
		for j, circumstance := range []string{"full", "transient", "both", "deleted"} {
			c.declare(full, bourse.Binding{Exchange: c.x, Queue: c.r, Key: circumstance})
			c.enqueue(c.r, bourse.Message{})
			size, what := []int{10, 100 << 10}[(i+j)%2], fmt.Sprint(way.method, ", ", circumstance)
			b, m := c.next(), reusable(c.x, circumstance, size)
			m.Transient = circumstance == "transient"
			outcome := way.start(c.ctx, b, from, m)
			overwrite(&m)
			c.awaitBlocked(b, c.r)
			if circumstance == "deleted" { // the message is routed again, by its MoreKeys
				require.NoError(c, b.Delete(c.ctx, full))
				c.requireIntact(c.take(c.q), size, what)
			} else {
				c.take(c.r)
				c.requireIntact(c.take(c.r), size, what)
			}
			if circumstance == "both" {
				c.requireIntact(c.take(other), size, what)
			}
			require.NoError(c, outcome(), what)
		}
	}
}

// reusedMessageOfAnEndedCall ends the context of a call that is blocked. Its message is then refused, or stored as it was.
func reusedMessageOfAnEndedCall(c *callers) {
	for _, way := range publishWays {
		if way.is(asynchronous | transactional) {
			continue
		}
		queue := c.q + way.method
		c.declare(bourse.Queue{Name: queue, MaxMessages: 1, Overflow: bourse.Block})
		c.enqueue(queue, bourse.Message{})
		ctx, cancel := context.WithCancel(c.ctx)
		b, m, returned := c.next(), reusable("", queue, 10), make(chan error, 1)
		go func() { returned <- way.start(ctx, b, "", m)() }() // ends with ctx
		c.awaitBlocked(b, queue)
		cancel()
		err := receive(c, returned)
		overwrite(&m)
		require.ErrorIs(c, err, context.Canceled, way.method)

		last := b.PublishAsync(c.ctx, bourse.Message{RoutingKey: queue, ID: "last"})
		c.take(queue)
		for d := c.take(queue); d.ID != "last"; d = c.take(queue) {
			require.True(c, errors.Is(err, bourse.ErrUnknownOutcome), "%s has stored a refused message: %v", way.method, err)
			c.requireIntact(d, 10, way.method)
		}
		require.NoError(c, last.Wait(c.ctx))
	}
}

// rawCodec returns the caller's memory as the body.
type rawCodec struct{}

func (rawCodec) Encode(v []byte) ([]byte, error)    { return v, nil }
func (rawCodec) Decode(body []byte) ([]byte, error) { return bytes.Clone(body), nil }

// reusedArguments covers what is no message.
func reusedArguments(c *callers) {
	b := c.next()
	declarations := func() (bourse.Queue, bourse.Binding, bourse.Schedule) {
		return bourse.Queue{Name: c.q, Status: forAnHour, Retry: bourse.Backoff{Pauses: []time.Duration{time.Minute}}},
			bourse.Binding{Exchange: c.x, Queue: c.q, Headers: map[string]any{"h": "a"}},
			bourse.Schedule{Name: c.x, Every: time.Hour, Message: bourse.Message{RoutingKey: c.q, Body: []byte("b")}}
	}
	q, binding, s := declarations()
	require.NoError(c, b.Declare(c.ctx, bourse.Exchange{Name: c.x, Kind: bourse.HeadersMatch}, q, binding, s))
	clear(q.Retry.Pauses)
	clear(binding.Headers)
	clear(s.Message.Body)
	q, binding, s = declarations()
	require.NoError(c, b.CheckContext(c.ctx, q, binding, s))

	kind, buffer := bourse.Kind[[]byte]{Name: "raw", Queue: c.q, Codec: rawCodec{}}, []byte("first")
	headers := map[string]any{"h": "a"}
	kind = kind.With(bourse.Message{Headers: headers})
	clear(headers)
	batch, err := flow.NewBatch(b, flow.Flow{})
	require.NoError(c, err)
	require.NoError(c, batch.Add(c.ctx, flow.NewJob(kind, buffer)))
	clear(buffer)
	require.NoError(c, batch.Close(c.ctx))
	d := c.take(c.q)
	require.Equal(c, []any{"first", "a"}, []any{string(d.Body), d.Headers["h"]})

	after := []string{"a"}
	step := flow.NewStep("b", kind, nil, after...)
	clear(after)
	require.Equal(c, []string{"a"}, step.After)

	id, states := c.enqueue(c.q, bourse.Message{}), []bourse.State{bourse.StateReady}
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Ready > 0 })
	ready, found := b.Browse(c.ctx, c.q, bourse.BrowseOptions{States: states}), 0
	states[0] = bourse.StateDelayed
	for _, err := range ready {
		require.NoError(c, err)
		found++
	}
	require.Equal(c, 1, found)

	d, buffer = c.get(c.q), []byte("saved")
	require.NoError(c, d.SaveProgress(c.ctx, bourse.Progress{Checkpoint: buffer}))
	require.NoError(c, d.SetResult(buffer))
	clear(buffer)
	progress, err := d.Progress(c.ctx)
	require.NoError(c, err)
	require.NoError(c, d.AckSync(c.ctx))
	status, err := b.Wait(c.ctx, c.q, id)
	require.NoError(c, err)
	require.Equal(c, []string{"saved", "saved"}, []string{string(progress.Checkpoint), string(status.Result)})
}
