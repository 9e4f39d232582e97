package amqp

// Goal: a confirm means durable, every publish gets the answer that it is due, and publishers cannot make the server spend memory without
// bound. Method: raw frames, and a file system in memory whose power is cut.

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

func numbers(n int) (all []string) {
	for i := range n {
		all = append(all, strconv.Itoa(i))
	}
	return all
}

// afterPowerCut returns the bodies that the queue jobs would hold if all data that is not fsynced were lost now.
func afterPowerCut(t *testing.T, fs *storage.MemFS) []string {
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: brokertest.OnFS(t, fs.Crash(storage.CrashLost, func(int) int { return 0 }))})
	require.NoError(t, err)
	defer b.Close()
	return brokertest.Drain(t, b, "jobs")
}

func TestConfirmedMeansDurable(t *testing.T) {
	fs := new(storage.MemFS)
	p := serveBroker(t, brokertest.Open(t, bourse.Options{Engine: brokertest.OnFS(t, fs)}, jobs), Options{}).connect()
	p.confirms()
	bodies, confirmed := numbers(200), uint64(0)
	for i, body := range bodies {
		p.publish(method{RoutingKey: "jobs"}, frame.Properties{frame.DeliveryMode: {byte(1 + i%2)}}, body)
		for i%20 == 19 && confirmed <= uint64(i) {
			ack := p.expect(frame.BasicAck)
			require.True(t, ack.DeliveryTag == confirmed+1 || ack.Multiple && ack.DeliveryTag > confirmed, "confirms are in order")
			confirmed = ack.DeliveryTag
			stored := afterPowerCut(t, fs)
			require.GreaterOrEqual(t, len(stored), int(confirmed))
			require.Equal(t, bodies[:confirmed], stored[:confirmed])
		}
	}
}

func TestDeliveryModesKeepTheirOrder(t *testing.T) {
	s := serveBroker(t, brokertest.Open(t, bourse.Options{Engine: brokertest.OnFS(t, new(storage.MemFS))}, jobs), Options{})
	p := s.connect()
	consumer := s.connect()
	consumer.consume(method{Queue: "jobs", NoAck: true})
	for i, body := range numbers(300) {
		p.publish(method{RoutingKey: "jobs"}, frame.Properties{frame.DeliveryMode: {byte(1 + i/3%2)}}, body)
	}
	consumer.delivered(numbers(300)...)
}

func TestReturnsAndNacks(t *testing.T) {
	p := newTestServer(t, bourse.Queue{Name: "full", MaxMessages: 1}).connect()
	p.confirms()
	properties := frame.Properties{frame.AppID: []byte("app")}
	p.publish(method{RoutingKey: "nowhere", Mandatory: true}, properties, "back")
	r := p.expect(frame.BasicReturn)
	require.Equal(t, []any{uint16(312), "NO_ROUTE", "nowhere", "back", properties},
		[]any{r.Code, r.Text, r.RoutingKey, r.body, r.properties})
	require.EqualValues(t, 1, p.expect(frame.BasicAck).DeliveryTag)
	p.publish(method{RoutingKey: "nowhere"}, frame.Properties{frame.Headers: table(bourse.KindHeader, "job")}, "dropped")
	require.EqualValues(t, 2, p.expect(frame.BasicAck).DeliveryTag)

	p.enqueue("full", "fits", "does not")
	p.publish(method{Exchange: "missing"}, persistent, "")
	require.EqualValues(t, 3, p.expect(frame.BasicAck).DeliveryTag)
	require.EqualValues(t, 4, p.expect(frame.BasicNack).DeliveryTag)
	require.Equal(t, frame.BasicPublish, p.closed(notFound, "no exchange 'missing' in vhost '/'").Failed)
}

func TestRefusedPublishes(t *testing.T) {
	p, longKey := newTestServer(t, jobs).connect(), frame.Array(frame.Text(strings.Repeat("k", 256)))
	for reason, properties := range map[string]frame.Properties{
		"invalid expiration 'x'":  {frame.Expiration: []byte("x")},
		"invalid expiration '-1'": {frame.Expiration: []byte("-1")},
		"user_id property set to 'bob' but authenticated user was 'ann'": {frame.UserID: []byte("bob")},
		"fast reply consumer does not exist":                             {frame.ReplyTo: []byte(replyQueue)},
		"the header BCC is not an array":                                 {frame.Headers: table("BCC", "k")},
		"limited to 256 keys":                                            {frame.Headers: table("CC", longKey)},
	} {
		p.publish(method{Exchange: "amq.direct", RoutingKey: "jobs"}, properties, "body")
		p.closed(preconditionFailed, reason)
	}
	p.publish(method{RoutingKey: strings.Repeat("\x00", 64)}, persistent, "") // each is stored in four bytes
	p.closed(preconditionFailed, "with key")
	p.send(method{ID: frame.BasicPublish})
	p.write(frame.AppendHeader(nil, 1, 1<<63, []byte{0, 0}))
	p.closed(preconditionFailed, "message size 9223372036854775808 is larger than configured max size 16777216")
}

func TestFullDisk(t *testing.T) {
	testenv.NotQuick(t)
	fs := new(storage.MemFS)
	opts := bourse.Options{Engine: brokertest.OnFS(t, fs), Compression: bourse.CompressOff}
	s := serveBroker(t, brokertest.Open(t, opts, jobs), Options{})
	fs.SetCapacity(fs.Used() + 1<<20)
	p, body := s.connect(), strings.Repeat("x", 32<<10)
	p.confirms()
	confirmed := 0
	for p.enqueue("jobs", body); ; p.enqueue("jobs", body) {
		r := p.next()
		if r.ID == frame.ConnectionBlocked {
			require.Equal(t, "low on disk", r.Text)
			break
		}
		if r.ID == frame.BasicAck { // the write that finds the disk full may get a nack
			confirmed++
		}
	}
	fs.SetCapacity(0)
	p.expect(frame.ConnectionUnblocked)
	p.expect(frame.BasicAck)
	require.Equal(t, confirmed+1, p.ready("jobs"))
}

func TestBodiesOfAllSizes(t *testing.T) {
	s := newTestServer(t, jobs)
	for _, limit := range []uint32{frame.MinMax, frameMax} {
		p := s.dial().open(hello{tune: method{FrameMax: limit}})
		p.consume(method{Queue: "jobs", NoAck: true})
		for _, size := range []int{0, 1, int(limit) - frame.Overhead, int(limit) - frame.Overhead + 1, 1<<20 + 5} {
			body := strings.Repeat("0123456", size/7+1)[:size]
			p.enqueue("jobs", body)
			require.True(t, body == p.expect(frame.BasicDeliver).body, "%d bytes", size)
		}
		p.closeConnection()
	}
	require.Empty(t, brokertest.Drain(t, s.broker, "jobs"))
}

func TestMemoryGrowsWithWhatArrives(t *testing.T) {
	s := newTestServer(t, jobs)
	p := s.connect()
	for channel := range uint16(100) {
		announcing := p.on(2 + channel)
		announcing.send(method{ID: frame.BasicPublish, RoutingKey: "jobs"})
		announcing.write(frame.AppendHeader(nil, announcing.channel, bourse.DefaultBodyBytes, []byte{0, 0}))
		announcing.write(frame.Append(nil, frame.TypeBody, announcing.channel, []byte("only this")))
	}
	p.quiet()
	require.Zero(t, charged(s.server))

	p.call(method{ID: frame.TxSelect}, frame.TxSelectOk)
	message := p.encode(method{RoutingKey: "jobs"}, persistent, strings.Repeat("x", 1<<20))
	for range transactionBytes >> 20 {
		p.write(message)
	}
	p.closed(contentTooLarge, "of this transaction exceed")
	require.Zero(t, charged(s.server))
	require.Zero(t, p.ready("jobs"))
}

func TestBlockedConnection(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{MemoryLimit: 8 << 20}, bourse.Queue{Name: "q", Transient: true})
	s := serveBroker(t, b, Options{})
	p := s.connect()
	const count = 160
	message, sent := p.encode(method{RoutingKey: "q"}, persistent, strings.Repeat("x", 64<<10)), make(chan error)
	go func() { // ends when the server has read everything; awaited below
		_, err := p.socket.Write([]byte(strings.Repeat(string(message), count)))
		sent <- err
	}()
	require.Equal(t, "low on memory", p.expect(frame.ConnectionBlocked).Text)
	require.True(t, s.server.Connections()[0].Blocked)
	consumer := s.connect()
	consumer.consume(method{Queue: "q", NoAck: true})
	for range count {
		consumer.expect(frame.BasicDeliver)
	}
	p.expect(frame.ConnectionUnblocked)
	require.NoError(t, <-sent)
}

func TestUnconfirmedPublishesAreBounded(t *testing.T) {
	inBubble(t, func(t *testing.T, s *testServer, l *pipes) {
		require.NoError(t, s.broker.Declare(ctx, bourse.Queue{Name: "full", MaxMessages: 1, Overflow: bourse.Block}))
		p := newPeer(t, l.dial()).open(hello{})
		message := string(p.encode(method{RoutingKey: "full"}, persistent, ""))
		go p.socket.Write([]byte(strings.Repeat(message, 2*maxPending))) // ends with the socket; the bubble waits
		brokertest.Elapse(time.Millisecond)
		require.Equal(t, maxPending, s.server.Connections()[0].Pending)
	})
}

func TestTransactions(t *testing.T) {
	fs := new(storage.MemFS)
	s := serveBroker(t, brokertest.Open(t, bourse.Options{Engine: brokertest.OnFS(t, fs)}, jobs,
		bourse.Queue{Name: "full", MaxMessages: 1}, bourse.Queue{Name: "memory", Transient: true}), Options{})
	p := s.connect()
	begin := func() { p.call(method{ID: frame.TxSelect}, frame.TxSelectOk) }
	commit := func() { p.call(method{ID: frame.TxCommit}, frame.TxCommitOk) }
	rollBack := func() { p.call(method{ID: frame.TxRollback}, frame.TxRollbackOk) }
	p.refused(method{ID: frame.TxCommit}, preconditionFailed, "not transactional")
	p.confirms()
	p.refused(method{ID: frame.TxSelect}, preconditionFailed, "cannot switch from confirm to tx mode")
	begin()
	p.refused(method{ID: frame.ConfirmSelect}, preconditionFailed, "cannot switch from tx to confirm mode")

	begin()
	p.enqueue("jobs", "rolled back")
	rollBack()
	p.enqueue("jobs", "a")
	p.publish(method{RoutingKey: "nowhere", Mandatory: true}, persistent, "back")
	p.publish(method{RoutingKey: "jobs"}, frame.Properties{}, "b")
	require.Zero(t, p.ready("jobs"))
	require.Equal(t, "back", p.call(method{ID: frame.TxCommit}, frame.BasicReturn).body)
	p.expect(frame.TxCommitOk)
	require.Equal(t, []string{"a", "b"}, afterPowerCut(t, fs))

	tag := p.get("jobs").DeliveryTag
	p.ack(tag)
	rollBack()
	p.ack(tag)
	commit()
	require.Equal(t, []string{"b"}, afterPowerCut(t, fs))

	p.ack(p.get("jobs").DeliveryTag)
	p.enqueue("jobs", "all or nothing")
	p.enqueue("full", "fits", "does not")
	p.refused(method{ID: frame.TxCommit}, preconditionFailed, "full")
	require.Equal(t, []int{1, 0}, []int{p.ready("jobs"), p.ready("full")})

	begin()
	p.enqueue("jobs", numbers(bourse.MaxAtomicMessages+1)...)
	commit()
	p.enqueue("jobs", "two logs")
	p.enqueue("memory", "two logs")
	commit()
	require.Equal(t, []int{bourse.MaxAtomicMessages + 3, 1}, []int{p.ready("jobs"), p.ready("memory")})
}

func TestDelayAndExpiration(t *testing.T) {
	clock := bourse.NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
	s := serveBroker(t, brokertest.Open(t, bourse.Options{Clock: clock}, jobs), Options{})
	p := s.connect()
	p.call(method{ID: frame.ExchangeDeclare, Exchange: "x", Type: "x-delayed-message", Table: table("x-delayed-type", "fanout")},
		frame.ExchangeDeclareOk)
	p.call(method{ID: frame.QueueBind, Queue: "jobs", Exchange: "x"}, frame.QueueBindOk)
	p.publish(method{Exchange: "x"}, frame.Properties{frame.Headers: table("x-delay", 86_400_000)}, "tomorrow")
	p.publish(method{Exchange: "x"}, frame.Properties{frame.Expiration: []byte("1000")}, "expires")
	require.Equal(t, 1, p.ready("jobs"))
	p.publish(method{RoutingKey: "jobs"}, frame.Properties{frame.Expiration: []byte("1000"), frame.Headers: table("x-delay", 5000)}, "")
	require.Equal(t, 2, p.ready("jobs"), "other exchanges do not delay")
	p.publish(method{Exchange: "x"}, frame.Properties{frame.Headers: table("x-delay", 1e300)}, "")
	p.closed(preconditionFailed, "x-delay is larger")
	p.refused(method{ID: frame.ExchangeDeclare, Exchange: "x", Type: "fanout"}, preconditionFailed, "current is 'x-delayed-message'")
	clock.Advance(24 * time.Hour)
	testenv.Until(t, func() bool {
		stats := brokertest.Stats(t, s.broker, "jobs")
		return stats.Expired == 2 && stats.Ready == 1
	})
	require.Equal(t, "tomorrow", p.get("jobs").body)
}
