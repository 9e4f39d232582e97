package watermillbourse_test

// Goal: watermill's universal suite passes in each ordering mode, wherever the queues are. Method: the suite, at full size unless -short is
// given. Its command for restarting the service is this program, which asks the test to close its brokers and open them again.
// cluster_test.go runs the same on three nodes.

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/tests"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/watermillbourse"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == "restart" {
		conn, err := net.Dial("tcp", os.Args[2])
		if err != nil {
			log.Fatal(err)
		}
		io.Copy(io.Discard, conn) // until it is done
		return
	}
	os.Exit(m.Run())
}

// A mode is a way to keep messages in order.
type mode struct {
	name          string
	oneSubscriber bool // the order holds only for one subscriber; otherwise the suite uses ten
	queue         bourse.Queue
	prepare       func(*message.Message, *bourse.Message) error
}

var modes = []mode{
	{name: "one subscriber", oneSubscriber: true},
	{name: "groups", prepare: func(from *message.Message, to *bourse.Message) error {
		to.GroupID = string(from.Payload) // the suite wants the order of messages with equal payloads
		return nil
	}},
	{name: "single active", queue: bourse.Queue{SingleActiveConsumer: true}},
}

func TestSuiteInMemory(t *testing.T) {
	t.Parallel()
	suite(t, false, func(*testing.T) []opener { return []opener{local("")} }) // a restart would leave no message
}

func TestSuiteOnDisk(t *testing.T) {
	t.Parallel()
	suite(t, true, func(t *testing.T) []opener { return []opener{local(t.TempDir())} })
}

type opener func() (*bourse.Broker, error)

func local(dir string) opener {
	return func() (*bourse.Broker, error) {
		return bourse.NewBroker(context.Background(), bourse.Options{Dir: dir})
	}
}

func suite(t *testing.T, durable bool, nodes func(*testing.T) []opener) {
	for _, m := range modes {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			s := startService(t, nodes(t))
			features := tests.Features{
				ConsumerGroups:                      true,
				GuaranteedOrder:                     true,
				GuaranteedOrderWithSingleSubscriber: m.oneSubscriber,
				Persistent:                          true, // messages outlast a Publisher and a Subscriber
				// Not so: ExactlyOnceDelivery, ContextPreserved, and NewSubscriberReceivesOldMessages, since an ack removes a message.
			}
			if durable {
				features.RestartServiceCommand = []string{os.Args[0], "restart", s.listen(t)}
			}
			inGroup := func(t *testing.T, group string) (message.Publisher, message.Subscriber) { return s.pubSub(t, m, group) }
			tests.TestPubSub(t, features, func(t *testing.T) (message.Publisher, message.Subscriber) { return inGroup(t, "") }, inGroup)
		})
	}
}

// A service is one broker, or the nodes of a cluster.
type service struct {
	nodes          []*node
	turn, restarts atomic.Int64
}

func startService(t *testing.T, openers []opener) *service {
	s := &service{}
	var opening sync.WaitGroup
	for _, open := range openers {
		n := &node{open: open}
		s.nodes = append(s.nodes, n)
		opening.Go(func() { n.restart(t) })
	}
	opening.Wait()
	require.False(t, t.Failed())
	t.Cleanup(func() {
		for _, n := range s.nodes {
			opening.Go(func() { assert.NoError(t, n.broker().Close()) })
		}
		opening.Wait()
	})
	return s
}

// listen returns an address at which each connection restarts all nodes, one after the other.
func (s *service) listen(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var serving sync.WaitGroup
	t.Cleanup(func() { l.Close(); serving.Wait() })
	serving.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			for _, n := range s.nodes {
				n.restart(t)
			}
			s.restarts.Add(1)
			conn.Close()
		}
	})
	return l.Addr().String()
}

// pubSub uses the nodes round-robin.
func (s *service) pubSub(t *testing.T, m mode, group string) (message.Publisher, message.Subscriber) {
	next := func() *node { return s.nodes[s.turn.Add(1)%int64(len(s.nodes))] }
	prepare := m.prepare
	if strings.Contains(t.Name(), "/TestReconnect/") {
		t.Cleanup(func() { testenv.Until(t, func() bool { return s.restarts.Load() == 2 }, "both restarts") })
		// The delay makes the restarts find messages in the queue. It also hides a race in the suite, which reads its list of published
		// messages as soon as the last one has arrived, without waiting for the goroutine that adds it.
		prepare = func(from *message.Message, to *bourse.Message) error {
			to.Delay = time.Second
			if m.prepare != nil {
				return m.prepare(from, to)
			}
			return nil
		}
	}
	// Some tests close a subscriber while they hold a message, and Close waits for its ack.
	opts := watermillbourse.SubscriberOptions{ConsumerGroup: group, Queue: m.queue, Work: bourse.WorkOptions{Grace: 100 * time.Millisecond}}
	pub := watermillbourse.NewPublisher(next(), watermillbourse.PublisherOptions{Prepare: prepare})
	return pub, watermillbourse.NewSubscriber(next(), opts)
}

// A node is a watermillbourse.Broker that can be closed and opened again. Calls that are under way then fail, and new ones wait.
type node struct {
	open opener

	mu sync.Mutex // guards below
	b  *bourse.Broker
}

func (n *node) restart(t *testing.T) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.b != nil {
		assert.NoError(t, n.b.Close())
	}
	b, err := n.open()
	if err != nil {
		panic(fmt.Sprint("open a broker: ", err))
	}
	n.b = b
}

func (n *node) broker() *bourse.Broker {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.b
}

func (n *node) Declare(ctx context.Context, ds ...bourse.Declaration) error {
	return n.broker().Declare(ctx, ds...)
}

func (n *node) Publish(ctx context.Context, m bourse.Message) error {
	return n.broker().Publish(ctx, m)
}

func (n *node) StartWork(ctx context.Context, queue string, h bourse.Handler, opts bourse.WorkOptions) (*bourse.Worker, error) {
	return n.broker().StartWork(ctx, queue, h, opts)
}
