package amqp

// Goal: what RabbitMQ 4.2.5 lets old and sloppy clients get away with works here too. Method: a table of raw frames, each with the answers
// that it must get. The connection has to be usable afterwards.

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpprop"
)

func TestSloppyClients(t *testing.T) {
	s := newTestServer(t, jobs)
	on := func(channel uint16, m method) string { return string(m.Append(nil, channel)) }
	header := func(size uint64, properties string) string {
		return string(frame.AppendHeader(nil, 1, size, []byte(properties)))
	}
	body := func(n int) string { return string(frame.Append(nil, frame.TypeBody, 1, make([]byte, n))) }
	publish := on(1, method{ID: frame.BasicPublish, Exchange: "amq.fanout"})
	closing, missing := on(1, method{ID: frame.ChannelClose}), on(1, method{ID: frame.BasicGet, Queue: "missing"})
	reopen := on(1, method{ID: frame.ChannelOpen})
	type ids = []frame.ID
	for name, c := range map[string]struct {
		hello   hello
		bytes   string
		answers ids
	}{
		"AMQP 0-9":              {hello: hello{protocol: frame.OldProtocol}},
		"no limits in tune-ok":  {hello: hello{tune: method{ChannelMax: 0, FrameMax: 0}}},
		"a longer heartbeat":    {hello: hello{tune: method{Heartbeat: 65535}}},
		"unasked heartbeat":     {bytes: heartbeatFrame},
		"heartbeat in content":  {bytes: publish + heartbeatFrame + header(0, "\x00\x00")},
		"high channel number":   {bytes: on(65535, method{ID: frame.ChannelOpen}), answers: ids{frame.ChannelOpenOk}},
		"access.request":        {bytes: on(1, method{ID: frame.AccessRequest}), answers: ids{frame.AccessRequestOk}},
		"update-secret":         {bytes: on(0, method{ID: frame.ConnectionUpdateSecret}), answers: ids{frame.ConnectionUpdateSecretOk}},
		"payload of frame_max":  {hello: hello{tune: method{FrameMax: 8192}}, bytes: publish + header(8192, "\x00\x00") + body(8192)},
		"empty body frame":      {bytes: publish + header(1, "\x00\x00") + body(0) + body(1)},
		"unused property flags": {bytes: publish + header(0, "\x00\x03")},
		"expiration with sign":  {bytes: publish + header(0, "\x01\x00\x02+5")},
		"ack of nothing":        {bytes: on(1, method{ID: frame.BasicAck, Multiple: true})},
		"unknown consumer":      {bytes: on(1, method{ID: frame.BasicCancel, ConsumerTag: "?"}), answers: ids{frame.BasicCancelOk}},
		"double close":          {bytes: closing + closing, answers: ids{frame.ChannelCloseOk, frame.ChannelCloseOk}},
		"frames behind a close": {bytes: closing + publish + header(0, "\x00\x00"), answers: ids{frame.ChannelCloseOk}},
		"frames behind crossed closes": {
			bytes: missing + closing + on(1, method{ID: frame.BasicQos}), answers: ids{frame.ChannelClose, frame.ChannelCloseOk},
		},
		"no close-ok after crossed closes": {
			bytes: missing + closing + reopen, answers: ids{frame.ChannelClose, frame.ChannelCloseOk, frame.ChannelOpenOk},
		},
		"line break and empty name": {
			bytes:   on(1, method{ID: frame.QueueDeclare, Queue: "jobs\r\n", Passive: true}) + on(1, method{ID: frame.BasicGet}),
			answers: ids{frame.QueueDeclareOk, frame.BasicGetEmpty},
		},
		"any consumer priority": {
			bytes:   on(1, method{ID: frame.BasicConsume, Queue: "jobs", Table: table("x-priority", 1<<30)}),
			answers: ids{frame.BasicConsumeOk},
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := s.dial().open(c.hello)
			p.t = t
			p.write([]byte(c.bytes))
			for _, id := range c.answers {
				p.expect(id)
			}
			p.on(2).quiet()
		})
	}
}

func TestClosedChannelIgnoresOnlyLateAcks(t *testing.T) {
	p := newTestServer(t).connect()
	p.call(method{ID: frame.ChannelClose}, frame.ChannelCloseOk)
	p.ack(1)
	p.on(2).quiet()
	p.enqueue("jobs", "would be lost")
	p.dropped(channelError, "expected 'channel.open'")
}

func TestChannelsAreLimitedByCount(t *testing.T) {
	p := newTestServer(t).dial().open(hello{tune: method{ChannelMax: 2}})
	p.on(9).call(method{ID: frame.ChannelClose}, frame.ChannelCloseOk)
	p.on(10)
	p.write((&method{ID: frame.ChannelOpen}).Append(nil, 2))
	p.dropped(notAllowed, "number of channels opened (2) has reached the negotiated channel_max (2)")
}

func TestOddCharactersComeBack(t *testing.T) {
	const name, key = "tab\tbed", "nul\x00\n\xff"
	p := newTestServer(t).connect()
	p.call(method{ID: frame.ExchangeDeclare, Exchange: name, Type: "direct"}, frame.ExchangeDeclareOk)
	require.Equal(t, name, p.declare(method{Queue: name}).Queue)
	p.call(method{ID: frame.QueueBind, Queue: name, Exchange: name, RoutingKey: key}, frame.QueueBindOk)
	for range 10 {
		p.quiet()
	}
	p.publish(method{Exchange: name, RoutingKey: key + "?", Mandatory: true}, persistent, "")
	require.Equal(t, key+"?", p.expect(frame.BasicReturn).RoutingKey)
	p.publish(method{Exchange: name, RoutingKey: key}, persistent, "")
	r := p.get(name)
	require.Equal(t, []string{name, key}, []string{r.Exchange, r.RoutingKey})

	rapid.Check(t, func(t *rapid.T) {
		pieces := rapid.SampledFrom([]string{"a", "é", "\n", "\u0085", "\xc2", "\x85", "\xf4\x8f", "\uFFFD", escape("\n")})
		sent := strings.Join(rapid.SliceOfN(pieces, 0, 8).Draw(t, "key"), "")
		require.True(t, sent == "" || amqpprop.IsName([]byte(escape(sent))))
		require.Equal(t, sent, unescape(escape(sent)))
	})
}

func TestSmallDifferencesAreClosed(t *testing.T) {
	p := newTestServer(t, jobs).connect()
	for typ, consumers := range map[string]uint32{"classic": 2, "quorum": 1} {
		q := method{Queue: typ, Durable: true, Table: table("x-queue-type", typ, "x-single-active-consumer", true)}
		p.declare(q)
		p.consume(method{Queue: typ})
		p.consume(method{Queue: typ})
		require.Equal(t, consumers, p.declare(q).Consumers, typ)
	}
	p.refused(method{ID: frame.BasicGet, Queue: "quorum"}, resourceLocked, "single active consumer")

	p.call(method{ID: frame.TxSelect}, frame.TxSelectOk)
	p.publish(method{Exchange: "missing"}, persistent, "")
	p.closed(notFound, "no exchange 'missing'")

	p.enqueue("jobs", "a", "b")
	p.qos(1, true)
	p.qos(2, false) // which ends the channel's limit
	p.consume(method{Queue: "jobs"})
	p.delivered("a", "b")
}

func TestAnEmptyFrameBeforeTheWholeBody(t *testing.T) {
	p := newTestServer(t, jobs).connect()
	body := strings.Repeat("x", minPieceBytes+1)
	p.send(method{ID: frame.BasicPublish, RoutingKey: "jobs"})
	p.write(frame.AppendHeader(nil, p.channel, uint64(len(body)), persistent.Append(nil)))
	p.write(frame.Append(nil, frame.TypeBody, p.channel, nil))
	p.write(frame.Append(nil, frame.TypeBody, p.channel, []byte(body)))
	require.Equal(t, body, p.get("jobs").body)
}

func TestOddCharactersInAnAlternateExchange(t *testing.T) {
	const name = "tab\tbed"
	p := newTestServer(t).connect()
	p.call(method{ID: frame.ExchangeDeclare, Exchange: name, Type: "fanout"}, frame.ExchangeDeclareOk)
	p.declare(method{Queue: "unrouted"})
	p.call(method{ID: frame.QueueBind, Queue: "unrouted", Exchange: name}, frame.QueueBindOk)
	declare := method{ID: frame.ExchangeDeclare, Exchange: "x", Type: "direct", Table: table("alternate-exchange", name)}
	for range 2 {
		p.call(declare, frame.ExchangeDeclareOk)
	}
	p.publish(method{Exchange: "x"}, persistent, "a")
	require.Equal(t, "a", p.get("unrouted").body)
}
