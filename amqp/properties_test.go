package amqp

// Goal: properties come back byte for byte, Go and AMQP understand each other's messages, and the stored form never changes. Method:
// messages cross in both directions; the stored form is written out here; fuzzing looks for properties that the broker changes or refuses.

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// awkward returns properties with every kind of value that Message.Headers cannot hold or would change.
func awkward() frame.Properties {
	headers := table("z", "first", "narrow", frame.Value{Type: 's', Data: []byte{0xff, 0xfe}}, "void", nil, "z", "second", "", "no name",
		"\x00", 1, "array", frame.Array(frame.Text("a"), frame.Nested(table("k", nil))), "nan", math.NaN(), "bytes", []byte{},
		"single", frame.Value{Type: 'f', Data: []byte{0x3f, 0xc0, 0, 0}}, "decimal", frame.Value{Type: 'D', Data: []byte{1, 0, 0, 0, 5}},
		"true", frame.Value{Type: 't', Data: []byte{7}}, "far", frame.Time(math.MinInt64), "bourse.timeout", 5, "bourse.flow", "f",
		"large", strings.Repeat("x", 100<<10))
	for _, name := range numbers(80) {
		headers = headers.With(name, frame.Bool(true))
	}
	p := frame.Properties{
		frame.ContentType: []byte("text/plain"), frame.ContentEncoding: {}, frame.Headers: headers, frame.DeliveryMode: {2},
		frame.Priority: {0}, frame.ClusterID: {'c'},
		frame.MessageID: []byte("not\xffvalid"), frame.Expiration: []byte("0086400000"), frame.UserID: []byte("ann"),
	}
	p.SetNumber(frame.Timestamp, math.MaxUint64)
	return p
}

func TestPropertiesComeBackByteForByte(t *testing.T) {
	dir := t.TempDir()
	all := []frame.Properties{awkward(), {}, {frame.Headers: {}}}
	s := serveBroker(t, brokertest.Open(t, bourse.Options{Dir: dir, Preallocate: 1}, jobs), Options{})
	p := s.connect()
	p.confirms()
	for _, properties := range all {
		p.publish(method{RoutingKey: "jobs"}, properties, "")
		p.expect(frame.BasicAck)
	}
	p.closeConnection()
	require.NoError(t, s.broker.Close())
	p = serveBroker(t, brokertest.Open(t, bourse.Options{Dir: dir, Preallocate: 1}), Options{}).connect()
	for _, properties := range all {
		require.Equal(t, properties.Append(nil), p.get("jobs").encoded)
	}
}

// TestStoredForm must never change: it fixes the format that every later release will find on disk.
func TestStoredForm(t *testing.T) {
	const stored = "\x01" + "\xb8\xc0" + "\x01t" + "\x00\x00\x00\x0a" + "\x01ns\x00\x07" + "\x01vV" + "\x00V" + "\x02" + "\x05" + "\x02id" +
		"\x00\x00\x00\x00\x00\x00\x01\x00"
	want := bourse.Message{
		RoutingKey: "jobs", ID: "id", Priority: 5, Timestamp: time.Unix(256, 0),
		Properties: []byte(stored), Headers: map[string]any{"n": int64(7)},
	}
	s := newTestServer(t, jobs)
	p := s.connect()
	require.NoError(t, s.broker.Publish(ctx, want))
	r := p.get("jobs")
	require.Equal(t, stored[1:], string(r.encoded))
	p.publish(method{RoutingKey: "jobs"}, r.properties, "")
	p.quiet()
	d, err := s.broker.Get(ctx, "jobs")
	require.NoError(t, err)
	require.Equal(t, stored, string(d.Properties))
	require.Equal(t, []any{want.Headers, want.ID, want.Priority, int64(256)}, []any{d.Headers, d.ID, d.Priority, d.Timestamp.Unix()})

	var copied []string
	for name := range copiedHeaders(awkward()[frame.Headers]) {
		copied = append(copied, string(name))
	}
	require.Equal(t, append([]string{"z", "narrow", "nan", "bytes", "single", "true", "far"}, numbers(53)...), copied)
	for size, want := range map[int]int{61423: 1, 61424: 0} {
		n := 0
		for range copiedHeaders(table("k", strings.Repeat("x", size))) {
			n++
		}
		require.Equal(t, want, n, size)
	}
}

func TestHeadersChangedInGoWin(t *testing.T) {
	s := newTestServer(t, jobs)
	p := s.connect()
	narrow, array := frame.Value{Type: 'B', Data: []byte{1}}, frame.Array(frame.Text("a"))
	p.publish(method{RoutingKey: "jobs"}, frame.Properties{
		frame.AppID: []byte("app"), frame.Headers: table("kept", narrow, "changed", narrow, "deleted", narrow, "array", array, "void", nil),
	}, "")
	p.quiet()
	d, err := s.broker.Get(ctx, "jobs")
	require.NoError(t, err)
	d.Headers["changed"] = 2
	d.Headers["added"] = "new"
	d.Headers["void"] = true
	delete(d.Headers, "deleted")
	require.NoError(t, s.broker.Publish(ctx, d.Message))
	require.Equal(t, frame.Properties{
		frame.AppID: []byte("app"), frame.Headers: table("kept", narrow, "array", array, "added", "new", "changed", 2, "void", true),
	}, p.get("jobs").properties)
}

func TestFieldsChangedInGoWin(t *testing.T) {
	s := newTestServer(t, jobs)
	p := s.connect()
	with := func(id string, priority byte, seconds uint64) frame.Properties {
		all := frame.Properties{frame.MessageID: []byte(id), frame.Priority: {priority}, frame.Expiration: []byte("7200000")}
		all.SetNumber(frame.Timestamp, seconds)
		return all
	}
	p.publish(method{RoutingKey: "jobs"}, with("old", 1, 1000), "")
	p.quiet()
	d, err := s.broker.Get(ctx, "jobs")
	require.NoError(t, err)
	d.ID = "new"
	d.Priority = 7
	d.Timestamp = time.Unix(2000, 0)
	d.TTL = time.Hour
	require.NoError(t, s.broker.Publish(ctx, d.Message))
	want := with("new", 7, 2000)
	want[frame.Expiration] = []byte("3600000")
	require.Equal(t, want, p.get("jobs").properties)

	m, err := WithProperties(bourse.Message{}, Properties{AppID: "app"})
	require.NoError(t, err)
	require.Equal(t, "\x02\x00\x08\x03app", string(m.Properties), "this is a stored format")
	id, err := s.broker.Enqueue(ctx, "jobs", m)
	require.NoError(t, err)
	require.Equal(t, frame.Properties{frame.AppID: []byte("app"), frame.MessageID: []byte(id), frame.DeliveryMode: {2}},
		p.get("jobs").properties)
}

func TestMessageFromGo(t *testing.T) {
	s := newTestServer(t, jobs)
	at := time.Unix(1000, 0)
	require.NoError(t, s.broker.Publish(ctx, bourse.Message{
		RoutingKey: "jobs", ID: "id", Priority: 3, TTL: time.Hour, Timestamp: at,
		Headers: map[string]any{"at": at, "big": uint64(1 << 63), "n": int8(1)}, Properties: []byte("of another protocol"),
	}))
	want := frame.Properties{
		frame.DeliveryMode: {2}, frame.Priority: {3}, frame.MessageID: []byte("id"), frame.Expiration: []byte("3600000"),
		frame.Headers: table("at", at, "big", "9223372036854775808", "n", 1),
	}
	want.SetNumber(frame.Timestamp, 1000)
	require.Equal(t, want, s.connect().get("jobs").properties)

	_, err := WithProperties(bourse.Message{}, Properties{Type: strings.Repeat("x", 256)})
	require.ErrorIs(t, err, bourse.ErrInvalid)

	require.NoError(t, s.broker.Publish(ctx, bourse.Message{RoutingKey: "jobs", Headers: map[string]any{"k": make([]byte, 5000)}}))
	narrow := s.dial().open(hello{tune: method{FrameMax: frame.MinMax}})
	require.Len(t, narrow.get("jobs").header("k").Data, 5000, "properties beyond frame_max are sent, as in RabbitMQ")
}

func TestKindsCrossOver(t *testing.T) {
	type email struct{ To string }
	welcome := bourse.Kind[email]{Name: "welcome", Queue: "mail"}
	s := newTestServer(t, bourse.Queue{Name: "mail", Status: bourse.StatusMemory{Window: time.Hour}})
	p := s.connect()
	p.declare(method{Queue: "mail", Durable: true})

	id, err := welcome.Enqueue(ctx, s.broker, email{"ann"})
	require.NoError(t, err)
	r := p.get("mail")
	require.Equal(t, []string{id, "welcome", `{"To":"ann"}`},
		[]string{string(r.properties[frame.MessageID]), r.header(bourse.KindHeader).Text(), r.body})
	p.ack(r.DeliveryTag)

	p.publish(method{RoutingKey: "mail"},
		frame.Properties{frame.MessageID: []byte("job-1"), frame.Headers: table(bourse.KindHeader, "welcome")}, `{"To":"bob"}`)
	working, stop := context.WithCancel(ctx)
	defer stop()
	var attempts []string
	require.NoError(t, s.broker.Work(working, "mail", bourse.Mux(welcome.Handle(func(_ context.Context, e email, d *bourse.Delivery) error {
		attempts = append(attempts, e.To)
		if d.Failures == 0 {
			return errors.New("once")
		}
		stop()
		return nil
	})), bourse.WorkOptions{Concurrency: 1}))
	require.Equal(t, []string{"bob", "bob"}, attempts)
	for _, id := range []string{id, "job-1"} {
		testenv.Until(t, func() bool {
			status, err := s.broker.Status(ctx, "mail", id)
			return err == nil && status.State == bourse.JobDone
		})
	}
}

func TestXDeath(t *testing.T) {
	p := newTestServer(t).connect()
	p.declare(method{Queue: "work", Durable: true, Table: table("x-dead-letter-exchange", "", "x-dead-letter-routing-key", "wait")})
	p.declare(method{Queue: "wait", Durable: true, Table: table("x-dead-letter-exchange", "", "x-dead-letter-routing-key", "work")})
	forged := frame.Array(frame.Nested(table("count", 9, "queue", "work", "reason", "rejected")))
	p.publish(method{RoutingKey: "work"},
		frame.Properties{frame.Expiration: []byte("3600000"), frame.Headers: table("k", nil, "x-death", forged)}, "")
	for _, queue := range []string{"work", "wait", "work"} {
		p.send(method{ID: frame.BasicReject, DeliveryTag: p.get(queue).DeliveryTag})
	}
	r := p.get("wait")
	require.Nil(t, r.properties[frame.Expiration])
	require.EqualValues(t, 'V', r.header("k").Type)
	deaths := slices.Collect(r.header("x-death").Elements())
	require.Len(t, deaths, 2)
	at, _ := deaths[0].Table().Get("time")
	require.EqualValues(t, 'T', at.Type)
	require.Equal(t, table("count", 2, "reason", "rejected", "queue", "work", "time", at, "exchange", "",
		"routing-keys", frame.Array(frame.Text("work")), "original-expiration", "3600000"), deaths[0].Table())
	for _, prefix := range []string{"x-first-death-", "x-last-death-"} {
		require.Equal(t, []string{"work", "rejected"}, []string{r.header(prefix + "queue").Text(), r.header(prefix + "reason").Text()})
	}
}

func TestOnlyTheParkedCopyShowsACycle(t *testing.T) {
	p := newTestServer(t, jobs, bourse.Exchange{Name: "dead", Kind: bourse.Fanout},
		bourse.Queue{Name: "q", TTL: bourse.NoWait, DeadLetter: bourse.DeadLetter{Exchange: "dead"}},
		bourse.Binding{Exchange: "dead", Queue: "q"}, bourse.Binding{Exchange: "dead", Queue: "jobs"}).connect()
	p.enqueue("q", "x")
	for queue, reason := range map[string]string{"jobs": "expired", bourse.ParkingQueue: "cycle"} {
		p.consume(method{Queue: queue})
		require.Equal(t, reason, p.delivered("x").header("x-last-death-reason").Text())
	}
}

func TestCopiesByHeader(t *testing.T) {
	p := newTestServer(t, jobs, bourse.Queue{Name: "blind"}, bourse.Exchange{Name: "dead"}, bourse.Queue{Name: "morgue"},
		bourse.Queue{Name: "copy", DeadLetter: bourse.DeadLetter{Exchange: "dead"}},
		bourse.Binding{Exchange: "dead", Queue: "morgue", Key: "blind"}).connect()
	cc := frame.Array(frame.Text("copy"), frame.Int(1), frame.Text("jobs"))
	p.publish(method{RoutingKey: "jobs"}, frame.Properties{frame.Headers: table("BCC", frame.Array(frame.Text("blind")), "CC", cc)}, "")
	var r received
	for _, queue := range []string{"jobs", "blind", "copy"} {
		r = p.get(queue)
		require.Equal(t, []any{"jobs", uint32(0), []byte(table("CC", cc))}, []any{r.RoutingKey, r.Messages, r.properties[frame.Headers]})
	}
	p.send(method{ID: frame.BasicReject, DeliveryTag: r.DeliveryTag})
	death := slices.Collect(p.get("morgue").header("x-death").Elements())[0]
	keys, _ := death.Table().Get("routing-keys")
	require.Equal(t, frame.Array(frame.Text("jobs"), frame.Text("copy"), frame.Text("jobs")), keys)
}

func FuzzProperties(f *testing.F) {
	for _, p := range []frame.Properties{
		{}, {frame.Headers: table("k", 1, "k", 2.5, "t", frame.Time(5), "v", nil), frame.MessageID: {'i'}},
	} {
		f.Add(p.Append(nil))
	}
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
	require.NoError(f, err)
	f.Cleanup(func() { b.Close() })
	require.NoError(f, b.Declare(ctx, jobs))
	f.Fuzz(func(t *testing.T, encoded []byte) {
		var p frame.Properties
		m := bourse.Message{RoutingKey: "jobs", Properties: storedForm(encoded)}
		if len(encoded) > frameMax || p.Parse(encoded) != nil || setProperties(&m, &p) != nil {
			return
		}
		if m.TTL != 0 && m.TTL < time.Hour {
			return
		}
		require.NoError(t, b.Publish(ctx, m))
		d, err := b.Get(ctx, "jobs")
		require.NoError(t, err)
		require.NoError(t, d.Ack())
		require.Equal(t, encoded, encodeProperties(nil, &d.Message, d.Deaths))
	})
}
