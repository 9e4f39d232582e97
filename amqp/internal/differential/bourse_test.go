//go:build ci || long

package differential

import (
	"context"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	_ "github.com/boursemq/bourse/admin" // it sets amqpdefs.Parse
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpdefs"
)

// bourseBroker is a broker on disk with its listener, in a synctest bubble.
type bourseBroker struct {
	*bourse.Broker
	*pipes
	t      *testing.T
	dir    string
	server *amqp.Server
	policy string
	queues string // entries of the definitions; see keepTwoPriorities
}

func startBourse(t *testing.T) *bourseBroker {
	b := &bourseBroker{t: t, dir: t.TempDir()}
	b.start()
	return b
}

func (b *bourseBroker) start() {
	quiet := slog.New(slog.DiscardHandler)
	small, err := bourse.NewLocalEngine(b.dir, bourse.LocalOptions{SegmentBytes: 64 << 10})
	require.NoError(b.t, err)
	b.Broker, err = bourse.NewBroker(context.Background(), bourse.Options{Engine: small, Logger: quiet, Clock: new(tickingClock)})
	require.NoError(b.t, err)
	login := amqp.Users(map[string]string{"guest": "guest"})
	b.server, err = amqp.NewServer(b.Broker, amqp.Options{Login: login, AllowPlaintext: true, Logger: quiet})
	require.NoError(b.t, err)
	b.setPolicy("", b.policy)
	b.pipes = &pipes{accepted: make(chan net.Conn)}
	go b.server.Serve(b.pipes) // ends with Shutdown; the bubble waits
}

func (b *bourseBroker) stop() {
	b.server.Shutdown(context.Background())
	require.NoError(b.t, b.Broker.Close())
}

// keepTwoPriorities lists the queues of a client in definitions from RabbitMQ 4.2.5, without creating them. As quorum queues they then get
// the priorities of that version, where any other gets those of 4.3.
func (b *bourseBroker) keepTwoPriorities(c *client) {
	entries := `{"name":"` + strings.Join(queueNames, `"},{"name":"`) + `"}`
	b.queues = strings.ReplaceAll(entries, scope, string(c.prefix))
	b.setPolicy("", b.policy)
}

func (b *bourseBroker) setPolicy(_, text string) {
	b.policy = text
	file, err := amqpdefs.Parse([]byte(`{"rabbit_version":"4.2.5","queues":[`+b.queues+`],"policies":[`+text+`]}`), false)
	require.NoError(b.t, err)
	listener := amqpdefs.ListenerOf(b.server)
	listener.Define(file.VHosts["/"], b.Broker)
	_, err = listener.Enforce(context.Background(), "/", nil)
	require.NoError(b.t, err)
	listener.Admit("/")
}

func (b *bourseBroker) restart(kill bool) {
	time.Sleep(time.Second)
	synctest.Wait()
	dir := b.dir
	if kill { // the files of an idle broker are what kill -9 leaves
		dir = b.t.TempDir()
		require.NoError(b.t, os.CopyFS(dir, os.DirFS(b.dir)))
	}
	b.stop()
	b.dir = dir
	b.start()
}

// pipes is a listener without sockets, since a bubble cannot tell when those are idle.
type pipes struct {
	accepted chan net.Conn // sent by dial, received by Accept, closed by Close
	once     sync.Once
}

func (p *pipes) dial() (net.Conn, error) {
	ours, theirs := net.Pipe()
	p.accepted <- theirs
	return ours, nil
}

func (p *pipes) Accept() (net.Conn, error) {
	if conn, ok := <-p.accepted; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (p *pipes) Close() error {
	p.once.Do(func() { close(p.accepted) })
	return nil
}

func (*pipes) Addr() net.Addr { return &net.UnixAddr{Net: "pipe"} }

// tickingClock never shows the same time twice, like a real clock. In a bubble, all events of one step would have the same time.
type tickingClock struct{ readings atomic.Int64 }

func (c *tickingClock) Now() time.Time { return time.Now().Add(time.Duration(c.readings.Add(1))) }

func (*tickingClock) AfterFunc(d time.Duration, f func()) func() bool {
	return time.AfterFunc(max(d, time.Nanosecond), f).Stop // a timer that is due at once can crash the race detector
}
