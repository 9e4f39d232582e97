//go:build linux

package clienttest

// Goal: Go and Python exchange jobs, requests and messages through one broker. Method: the broker is in this process, and the other side
// is pika, in testdata/interop.py.

import (
	"context"
	"errors"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/amqp/amqptest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

type division struct {
	A int `json:"a"`
	B int `json:"b"`
}

var (
	divide = bourse.ResultKind[division, int]{Kind: bourse.Kind[division]{Name: "divide", Queue: "math"}}
	math   = bourse.Queue{
		Name: "math", MaxRetries: 2, Retry: bourse.Backoff{Min: time.Millisecond, Max: time.Millisecond},
		Status: bourse.StatusMemory{Window: time.Hour},
	}
)

// embedded is a broker with a directory, which is served over AMQP.
type embedded struct {
	*bourse.Broker
	t   *testing.T
	ctx context.Context
	url string
}

func embed(t *testing.T, queues ...bourse.Queue) embedded {
	ctx, cancel := testenv.Context(t.Context())
	t.Cleanup(cancel)
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: t.TempDir()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	for _, q := range queues {
		require.NoError(t, b.Declare(ctx, q))
	}
	return embedded{b, t, ctx, amqptest.URL(t, b)}
}

func (e embedded) work(queue string, h bourse.Handler) {
	done := make(chan error, 1)
	go func() { done <- e.Work(e.ctx, queue, h, bourse.WorkOptions{}) }() // ends with the test; the cleanup waits
	e.t.Cleanup(func() { require.NoError(e.t, <-done) })
}

func (e embedded) python(function string) string {
	return runScript(e.t, e.url, python, "interop.py", function)
}

func (e embedded) requireOutcome(id string, want bourse.Status) {
	e.t.Helper()
	s, err := e.Wait(e.ctx, "math", id)
	require.NoError(e.t, err, id)
	require.Equal(e.t, want, bourse.Status{State: s.State, Attempt: s.Attempt, Reason: s.Reason, Result: s.Result}, id)
}

func TestJobFromPython(t *testing.T) {
	e := embed(t, math)
	e.work("math", bourse.Mux(divide.Handle(func(_ context.Context, v division, d *bourse.Delivery) (int, error) {
		if v.B == 0 || d.ID == "flaky" && d.Failures == 0 {
			return 0, errors.New("cannot divide")
		}
		return v.A / v.B, nil
	})))
	e.python("enqueue")
	e.requireOutcome("good", bourse.Status{State: bourse.JobDone, Attempt: 1, Result: []byte("2")})
	e.requireOutcome("flaky", bourse.Status{State: bourse.JobDone, Attempt: 2, Result: []byte("4")})
	e.requireOutcome("zero", bourse.Status{State: bourse.JobDead, Attempt: 3, Reason: bourse.ReasonDeliveryLimit})
	e.requireOutcome("garbage", bourse.Status{State: bourse.JobDead, Attempt: 1, Reason: bourse.ReasonRejected})
}

func TestJobForPython(t *testing.T) {
	inOrder := math
	inOrder.GroupConcurrency = 1
	e := embed(t, inOrder)
	for i, id := range []string{"flaky", "hopeless", "rejected", "last"} {
		job := divide.With(bourse.Message{ID: id, GroupID: "all", Headers: map[string]any{"tenant": 7}})
		_, err := job.Enqueue(e.ctx, e, division{i, 1})
		require.NoError(t, err)
	}
	require.Equal(t, `flaky divide {'a': 0, 'b': 1} 7 False
flaky divide {'a': 0, 'b': 1} 7 True
hopeless divide {'a': 1, 'b': 1} 7 False
hopeless divide {'a': 1, 'b': 1} 7 True
hopeless divide {'a': 1, 'b': 1} 7 True
rejected divide {'a': 2, 'b': 1} 7 False
last divide {'a': 3, 'b': 1} 7 False
`, e.python("work"))
	e.requireOutcome("flaky", bourse.Status{State: bourse.JobDone, Attempt: 2})
	e.requireOutcome("hopeless", bourse.Status{State: bourse.JobDead, Attempt: 3, Reason: bourse.ReasonDeliveryLimit})
	e.requireOutcome("rejected", bourse.Status{State: bourse.JobDead, Attempt: 1, Reason: bourse.ReasonRejected})
	e.requireOutcome("last", bourse.Status{State: bourse.JobDone, Attempt: 1})
}

func TestRequestFromPython(t *testing.T) {
	e := embed(t, bourse.Queue{Name: "rpc"})
	e.work("rpc", func(ctx context.Context, d *bourse.Delivery) error {
		request := amqp.PropertiesOf(d.Message)
		reply, err := amqp.WithProperties(bourse.Message{RoutingKey: request.ReplyTo, Body: append([]byte("re: "), d.Body...)},
			amqp.Properties{CorrelationID: request.CorrelationID, ContentType: "text/plain"})
		if err != nil {
			return err
		}
		return e.Publish(ctx, reply)
	})
	require.Equal(t, "7 text/plain b're: ping'\n", e.python("call"))
}

// The properties come back unchanged, also after a handler in Go has read the message and published it again.
func TestPropertiesByteForByte(t *testing.T) {
	e := embed(t, bourse.Queue{Name: "in", Priorities: 5}, bourse.Queue{Name: "out", Priorities: 5})
	seen := make(chan bourse.Message, 1)
	e.work("in", func(ctx context.Context, d *bourse.Delivery) error {
		m := d.Message
		seen <- m
		m.RoutingKey = "out"
		return e.Publish(ctx, m)
	})
	require.Equal(t, "out b'\\x00body' True\nin b'\\x00body' True\n", e.python("round_trip"))

	m := <-seen
	require.Equal(t, amqp.Properties{
		ContentType: "text/plain", ContentEncoding: "utf-8", CorrelationID: "c", ReplyTo: "r", Type: "t", UserID: "test", AppID: "a",
	}, amqp.PropertiesOf(m))
	require.Equal(t, "m", m.ID)
	require.EqualValues(t, 3, m.Priority)
	require.EqualValues(t, 1900000000, m.Timestamp.Unix())
	for name, want := range map[string]any{"small": int64(7), "big": int64(1 << 40), "yes": true, "bytes": []byte{0, 0xff}} {
		require.Equal(t, want, m.Headers[name], name)
	}
}

func TestExample(t *testing.T) {
	var printed strings.Builder
	cmd := exec.Command(program(t, "examples/python"), "-python", python)
	cmd.Stdout = &printed
	example := start(t, "the example", cmd)
	require.NoError(t, example.wait(t))
	require.Equal(t, `Python: resize cat.png
Go: cat.png is done after attempt 1
Python: resize flaky.png
Python: resize flaky.png
Go: flaky.png is done after attempt 2
Python: resize notes.txt
Go: notes.txt is dead after attempt 1
`, printed.String())
	require.Contains(t, example.log(), "a message is parked")

	example = start(t, "the example", exec.Command(program(t, "examples/python"), "-python", "false"))
	require.EqualError(t, example.wait(t), "exit status 1", "it must not wait for a worker that has failed")
	require.Contains(t, example.log(), "the worker has ended")
}
