package remote_test

// Goal: the link between two sites in the manual loses nothing during an outage, and sends nothing back. Method: two brokers run the
// samples of the page, line for line, towards each other in virtual time.

import (
	"context"
	"errors"
	"maps"
	"net"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
)

// link is the sample. far is the other site.
func link(ctx context.Context, b, far *bourse.Broker) (err error) {
	err = b.Declare(ctx,
		bourse.Queue{Name: "link", MaxRetries: bourse.NoLimit, Retry: bourse.Backoff{Min: time.Second, Max: time.Minute}},
		bourse.Binding{Exchange: "orders", Queue: "link", Key: "#"},
	)
	if err != nil {
		return err
	}
	err = b.Work(ctx, "link", func(ctx context.Context, d *bourse.Delivery) error {
		if d.Headers["linked"] != nil {
			return nil // it has come from the other site, and must not go back
		}
		m := d.Message
		m.Headers = map[string]any{"linked": true}
		maps.Copy(m.Headers, d.Headers)
		return far.Publish(ctx, m) // waits for the confirm; only then does nil ack the original
	}, bourse.WorkOptions{Concurrency: 64, Timeout: time.Minute})
	return err
}

func TestTheManualHasTheLink(t *testing.T) {
	words := func(name string) string {
		text, err := os.ReadFile(name)
		require.NoError(t, err)
		return strings.Join(strings.Fields(string(text)), " ")
	}
	sample := regexp.MustCompile("```golang (.*?) ```").FindStringSubmatch(words("../docs/rabbitmq/differences.md"))
	require.Contains(t, words("sitelink_test.go"), "(err error) { "+sample[1]+" return err }")
}

// site is a broker whose server can be cut off.
type site struct {
	*bourse.Broker
	pipes *remotetest.Pipes

	mu    sync.Mutex // guards the fields below
	down  bool
	conns []net.Conn
}

func newSite(t *testing.T) *site {
	s := &site{pipes: remotetest.NewPipes(), Broker: brokertest.Open(t, bourse.Options{},
		bourse.Exchange{Name: "orders", Kind: bourse.Topic}, bourse.Queue{Name: "billing"},
		bourse.Binding{Exchange: "orders", Queue: "billing", Key: "order.*"})}
	server, err := remote.NewServer(s.Broker, remote.ServerOptions{Secret: remotetest.Secret})
	require.NoError(t, err)
	go server.Serve(s.pipes) // ends with the broker
	return s
}

func (s *site) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := s.pipes.Dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.down {
		return nil, errors.Join(errors.New("no route to the site"), conn.Close())
	}
	s.conns = append(s.conns, conn)
	return conn, nil
}

func (s *site) setDown(down bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.down = down
	for _, conn := range s.conns {
		conn.Close()
	}
}

func TestLinkBetweenTwoSites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		east, west := newSite(t), newSite(t)
		ctx, stop := context.WithCancel(t.Context())
		var links sync.WaitGroup
		defer links.Wait()
		defer stop()
		for near, other := range map[*site]*site{east: west, west: east} {
			far, err := remote.Dial(ctx, "site:1", remote.Options{Token: remotetest.Token(t, "link"), Dialer: other.dial})
			require.NoError(t, err)
			links.Go(func() { require.NoError(t, errors.Join(link(ctx, near.Broker, far), far.Close())) })
		}
		synctest.Wait()
		publish := func(s *site, body string) {
			m := bourse.Message{Exchange: "orders", RoutingKey: "order.paid", ID: body, Body: []byte(body)}
			m.Headers = map[string]any{"a": "b"}
			require.NoError(t, s.Publish(ctx, m))
			brokertest.Elapse(time.Second)
		}
		publish(east, "east")
		publish(west, "west")

		west.setDown(true)
		publish(east, "during")
		brokertest.Elapse(3 * time.Minute)
		waiting := brokertest.Stats(t, east.Broker, "link")
		require.Equal(t, 1, waiting.Unacked+waiting.Delayed)
		require.Positive(t, waiting.Failed, "the outage is longer than the timeout")
		west.setDown(false)
		brokertest.Elapse(2 * time.Minute)

		for _, s := range []*site{east, west} {
			for m, err := range s.Browse(ctx, "billing", bourse.BrowseOptions{}) {
				require.NoError(t, err)
				require.Equal(t, []any{string(m.Body), "b"}, []any{m.ID, m.Headers["a"]})
			}
			require.Equal(t, []string{"east", "west", "during"}, brokertest.Drain(t, s.Broker, "billing"))
			require.EqualValues(t, 3, brokertest.Stats(t, s.Broker, "link").Acked)
		}
	})
}
