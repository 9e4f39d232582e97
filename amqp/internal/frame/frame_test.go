package frame

// Goal: the codecs agree with the wire format, refuse what is malformed, and spend no memory on claimed lengths. Method: bytes written
// out from the specification, every truncation of every method, and fuzzing for round trips.

import (
	"bytes"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func payloadOf(t testing.TB, whole []byte) []byte {
	h, err := ParseHead(whole, math.MaxInt32)
	require.NoError(t, err)
	payload, err := h.Payload(whole[HeadBytes:])
	require.NoError(t, err)
	return payload
}

// everyType has a field of each type, named by its letter.
const everyType = "\x01tt\x01" + "\x01bb\xff" + "\x01BB\xff" + "\x01ss\xff\xfe" + "\x01uu\xff\xfe" + "\x01II\xff\xff\xff\xfd" +
	"\x01ii\xff\xff\xff\xfd" + "\x01ll\xff\xff\xff\xff\xff\xff\xff\xfc" + "\x01ff\x3f\xc0\x00\x00" +
	"\x01dd\x40\x04\x00\x00\x00\x00\x00\x00" + "\x01DD\x02\x00\x00\x01\x00" + "\x01TT\x00\x00\x00\x00\x00\x00\x01\x00" +
	"\x01SS\x00\x00\x00\x02hi" + "\x01xx\x00\x00\x00\x01\x00" + "\x01AA\x00\x00\x00\x03Vt\x00" + "\x01FF\x00\x00\x00\x03\x01kV" + "\x01VV" +
	"\x01LL\x00\x00\x00\x01\x00\x00\x00\x00"

// everyMethod returns each method with all fields set.
func everyMethod() (all []Method) {
	for class := range ID(100) {
		for method := range ID(130) {
			m := Method{
				ID: class<<16 | method, Exchange: "x", Destination: "d", Queue: "q", RoutingKey: "k", ConsumerTag: "c", Type: "t",
				Table: Table(everyType), DeliveryTag: 1 << 40, Messages: 2, Consumers: 3, PrefetchSize: 4, PrefetchCount: 5,
				Durable: true, NoWait: true, Requeue: true, Code: 6, Text: "why", Failed: BasicGet, Minor: 9, Mechanism: "PLAIN",
				Locale: "en_US", Secret: []byte("s"), VHost: "/", ChannelMax: 7, FrameMax: 8, Heartbeat: 9,
			}
			if m.layout(&codec{encoding: true}) {
				all = append(all, m)
			}
		}
	}
	return all
}

func TestHead(t *testing.T) {
	h, err := ParseHead([]byte("\x03\x01\x02\x00\x00\x10\x00"), MinMax)
	require.NoError(t, err)
	require.Equal(t, Head{TypeBody, 258, 4096}, h)
	for bad, why := range map[string]string{
		"\x03\x00\x01\x00\x00\x10\x01": "larger than frame_max",
		"\x03\x00\x01\xff\xff\xff\xff": "larger than frame_max",
		"\x04\x00\x01\x00\x00\x00\x00": "unknown type",
		"\x08\x00\x00\x00\x00\x00\x01": "heartbeat",
		"\x08\x00":                     "too few",
	} {
		_, err := ParseHead([]byte(bad), MinMax)
		require.ErrorIs(t, err, ErrMalformed)
		require.ErrorContains(t, err, why)
	}
	_, err = Head{Size: 1}.Payload([]byte("ab"))
	require.ErrorIs(t, err, ErrMalformed)
	require.Equal(t, "\x08\x00\x00\x00\x00\x00\x00\xce", string(Append(nil, TypeHeartbeat, 0, nil)))
}

func TestMethodBytes(t *testing.T) {
	for _, c := range []struct {
		want string
		m    Method
	}{
		{"\x00\x3c\x00\x28\x00\x00\x01x\x01k\x01", Method{ID: BasicPublish, Exchange: "x", RoutingKey: "k", Mandatory: true}},
		{"\x00\x3c\x00\x78\x00\x00\x00\x00\x00\x00\x01\x02\x02", Method{ID: BasicNack, DeliveryTag: 258, Requeue: true}},
		{"\x00\x32\x00\x0a\x00\x00\x01q\x0a\x00\x00\x00\x00", Method{ID: QueueDeclare, Queue: "q", Durable: true, AutoDelete: true}},
		{"\x00\x28\x00\x1e\x00\x00\x01d\x01s\x00\x00\x00\x00\x00\x00", Method{ID: ExchangeBind, Destination: "d", Exchange: "s"}},
		{"\x00\x14\x00\x28\x01\x94\x02no\x00\x3c\x00\x46", Method{ID: ChannelClose, Code: 404, Text: "no", Failed: BasicGet}},
		{"\x00\x0a\x00\x1e\x07\xff\x00\x02\x00\x00\x00\x3c", Method{ID: ConnectionTune, ChannelMax: 2047, FrameMax: 1 << 17, Heartbeat: 60}},
	} {
		want, m := c.want, c.m
		require.Equal(t, want, string(payloadOf(t, m.Append(nil, 1))))
		var got Method
		require.NoError(t, got.Decode([]byte(want)))
		require.Equal(t, m, got)
	}
}

func TestEveryMethod(t *testing.T) {
	all := everyMethod()
	require.Len(t, all, 66)
	for _, m := range all {
		whole := m.Append([]byte("before"), 7)[len("before"):]
		payload := payloadOf(t, whole)
		var got Method
		require.NoError(t, got.Decode(payload))
		require.Equal(t, whole, got.Append(nil, 7))
		for n := range payload {
			require.ErrorIs(t, got.Decode(payload[:n]), ErrMalformed, "%v cut to %d bytes", m.ID, n)
		}
		require.ErrorIs(t, got.Decode(append(payload, 0)), ErrMalformed)
	}
	require.ErrorIs(t, new(Method).Decode([]byte("\x00\x1f\x00\x0a")), ErrUnknownMethod)
}

func TestLongTextIsCut(t *testing.T) {
	m := Method{ID: ChannelClose, Text: strings.Repeat("a", 300)}
	require.NoError(t, m.Decode(payloadOf(t, m.Append(nil, 1))))
	require.Len(t, m.Text, MaxShort)
}

func TestValues(t *testing.T) {
	table := Table(everyType)
	require.NoError(t, table.Validate())
	get := func(name string) Value {
		v, ok := table.Get(name)
		require.True(t, ok, name)
		return v
	}
	for name, want := range map[string]int64{"b": -1, "B": 255, "s": -2, "u": 65534, "I": -3, "i": 1<<32 - 3, "l": -4, "L": 1 << 32} {
		n, ok := get(name).Int()
		require.Equal(t, []any{want, true}, []any{n, ok}, name)
	}
	single, _ := get("f").Float()
	seconds, _ := get("T").Seconds()
	_, isInt := get("T").Int()
	require.Equal(t, []any{1.5, int64(256), false, true, "hi"}, []any{single, seconds, isInt, get("t").True(), get("S").Text()})
	require.Len(t, slices.Collect(get("A").Elements()), 2)
	void := Value{Type: 'V'}
	for name, made := range map[string]Value{
		"t": Bool(true), "l": Int(-4), "d": Float(2.5), "T": Time(256), "S": Text("hi"), "A": Array(void, Bool(false)),
		"F": Nested(Table{}.With("k", void)),
	} {
		require.Equal(t, get(name), made)
	}
}

func TestMalformedTables(t *testing.T) {
	for _, bad := range []string{"\x01", "\x01k", "\x01kZ", "\x01kI\x00", "\x01kS\xff\xff\xff\xff", "\x01kA\x00\x00\x00\x01Z"} {
		require.ErrorIs(t, Table(bad).Validate(), ErrMalformed, "%q", bad)
	}
	for _, nest := range []func(Value) Value{
		func(v Value) Value { return Array(v) },
		func(v Value) Value { return Nested(Table{}.With("k", v)) },
	} {
		v := Bool(true)
		for range MaxDepth - 1 {
			v = nest(v)
		}
		require.NoError(t, Table{}.With("k", v).Validate())
		require.ErrorContains(t, Table{}.With("k", nest(v)).Validate(), "nested")
	}
}

func TestProperties(t *testing.T) {
	const encoded = "\xb4\x40" + "\x01a" + "\x00\x00\x00\x00" + "\x02" + "\x00" + "\x00\x00\x00\x00\x00\x00\x01\x00"
	size, b, err := ParseHeader(payloadOf(t, AppendHeader(nil, 1, 1<<40, []byte(encoded))))
	require.NoError(t, err)
	require.Equal(t, uint64(1<<40), size)
	var p Properties
	require.NoError(t, p.Parse(b))
	want := Properties{ContentType: []byte("a"), Headers: {}, CorrelationID: {}}
	want.SetNumber(DeliveryMode, 2)
	want.SetNumber(Timestamp, 256)
	require.Equal(t, want, p)
	require.Equal(t, encoded, string(p.Append(nil)))
	for _, bad := range []string{"", "\x00\x01", "\x00\x02", "\x80\x00", "\x00\x00\x00", "\x20\x00\x00\x00\x00\x01\x05"} {
		require.ErrorIs(t, p.Parse([]byte(bad)), ErrMalformed, "%q", bad)
	}
	_, _, err = ParseHeader([]byte("\x00\x32\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"))
	require.ErrorIs(t, err, ErrMalformed)
}

func TestDecodingDoesNotAllocate(t *testing.T) {
	publish := payloadOf(t, (&Method{ID: BasicPublish, Exchange: "orders", RoutingKey: "order.paid"}).Append(nil, 1))
	properties := (&Properties{Headers: []byte(everyType)}).Append(nil)
	var m Method
	var p Properties
	out := make([]byte, 0, 100)
	require.Zero(t, testing.AllocsPerRun(10, func() {
		if m.Decode(publish) != nil || p.Parse(properties) != nil || len(m.Append(out, 1)) == 0 {
			t.Fail()
		}
	}))
}

func FuzzFrame(f *testing.F) {
	for _, m := range everyMethod() {
		f.Add(m.Append(nil, 1))
	}
	f.Add(AppendHeader(nil, 1, 5, (&Properties{Headers: []byte(everyType), ReplyTo: []byte("r"), Priority: {1}}).Append(nil)))
	f.Add(AppendHead(nil, TypeBody, 1, MinMax))
	f.Add(AppendHead(nil, TypeBody, 1, MinMax+1))
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := ParseHead(b, MinMax)
		if err != nil {
			return
		}
		require.LessOrEqual(t, h.Size, MinMax)
		_, _ = h.Payload(b[HeadBytes:])
		payload := b[HeadBytes:max(HeadBytes, len(b)-1)] // whatever the head says, so that mutations of the size reach the decoders
		var m, again Method
		if m.Decode(payload) == nil {
			require.NoError(t, again.Decode(payloadOf(t, m.Append(nil, h.Channel))))
			require.Equal(t, m, again)
		}
		var p Properties
		if size, properties, err := ParseHeader(payload); err == nil && p.Parse(properties) == nil {
			require.Equal(t, payload, payloadOf(t, AppendHeader(nil, h.Channel, size, p.Append(nil))))
		}
	})
}

func FuzzTable(f *testing.F) {
	f.Add([]byte(everyType))
	var rebuilt func(v Value) Value
	rebuilt = func(v Value) Value {
		v.Int()
		v.Float()
		switch v.Type {
		case 'F':
			var table Table
			for name, field := range v.Table().All() {
				table = table.With(string(name), rebuilt(field))
			}
			return Nested(table)
		case 'A':
			var all []Value
			for e := range v.Elements() {
				all = append(all, rebuilt(e))
			}
			return Array(all...)
		}
		return v
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if got := rebuilt(Nested(b)); Table(b).Validate() == nil && !bytes.Equal(b, got.Data) {
			t.Fatalf("rebuilt as %q", got.Data)
		}
	})
}
