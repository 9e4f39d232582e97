package cluster

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/transfer"
)

// Goal: a node that was away gets the bodies that it lacks and no others, and ends with the same messages, also if transfers break off and
// beside nodes that take no blocks. Method: three brokers whose connections to the third node count their bytes, and may break.

// meter counts what is written to one node. While breaks is positive, a connection that has carried breakAfter bytes ends.
type meter struct{ bytes, breaks atomic.Int64 }

const breakAfter = transfer.BlocksFrameBytes * 3 / 2

type meteredConn struct {
	net.Conn
	of    *meter
	bytes atomic.Int64
}

func (c *meteredConn) Write(b []byte) (int, error) {
	c.of.bytes.Add(int64(len(b)))
	if c.bytes.Add(int64(len(b))) > breakAfter && c.of.breaks.Add(-1) >= 0 {
		_, _ = c.Conn.Write(b[:len(b)/2])
		_ = c.Close()
	}
	return c.Conn.Write(b)
}

// meteredBacklog starts brokers. The nodes in off take no blocks, as with a Pebble store.
func meteredBacklog(t *testing.T, off ...uint64) (*backlog, *meter) {
	c, m := newCluster(t), new(meter)
	c.prepare = func(cfg *replicate.Config) {
		seamsIn(cfg).NoBlocks = slices.Contains(off, cfg.NodeID)
		dial := seamsIn(cfg).Dial
		seamsIn(cfg).Dial = func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := dial(ctx, address)
			if err != nil || address != c.cfgs[2].RaftAddress {
				return conn, err
			}
			return &meteredConn{Conn: conn, of: m}, nil
		}
	}
	return newBacklog(t, c), m
}

// bodyBytes returns the size of the bodies from bodyOf(from) up to bodyOf(to).
func bodyBytes(from, to int) (bytes int64) {
	for i := from; i < to; i++ {
		bytes += int64(len(bodyOf(i)))
	}
	return bytes
}

// has waits until a node has applied what the first one has.
func (l *backlog) has(node int) {
	until(l, "the node has caught up", func() bool {
		q, _ := inspect.QueueStats(l, l.b.at(node), l.q)
		return int(q.Ready) == l.n
	})
	l.verifyAt(node)
}

func TestCatchUpSendsWhatIsMissing(t *testing.T) {
	t.Parallel()
	for name, off := range map[string][]uint64{"alike": nil, "to one without blocks": {3}, "from one without blocks": {1, 2}} {
		simulateSample(t, 3, name, func(t *testing.T) {
			l, m := meteredBacklog(t, off...)
			l.add(0, 3000)
			l.has(2)
			l.compactLogs()
			l.add(0, 3000) // the third node has these in its log, and the first ones in its snapshot
			l.has(2)
			for round := range 2 { // in the second one it builds on a snapshot that it has received
				had := l.n
				l.stop(2)
				l.add(0, 500)
				l.compactLogs()
				for i := range 2 - 2*round { // the others forget what they knew about it
					l.stop(i)
					l.ok(l.b.startNode(i))
					var err error
					l.b.all[i], err = bourse.NewBroker(ctxOf(t), bourse.Options{Engine: l.b.nodes[i]})
					l.ok(err)
				}
				m.bytes.Store(0)
				l.ok(l.resume())
				l.has(2)
				sent := m.bytes.Load()
				if all := sent > bodyBytes(0, had); all != (off != nil) || !all && sent > bodyBytes(had, l.n)+bodyBytes(0, had)/4 {
					t.Fatalf("round %d: %d bytes were sent; it had %d and lacked %d", round, sent, bodyBytes(0, had), bodyBytes(had, l.n))
				}
			}
			l.stop(2)
			l.ok(l.resume())
			l.has(2)
		})
	}
}

func TestCatchUpAfterBrokenTransfers(t *testing.T) { simulate(t, testCatchUpAfterBrokenTransfers) }

func testCatchUpAfterBrokenTransfers(t *testing.T) {
	l, m := meteredBacklog(t)
	l.add(0, 1000)
	l.has(2)
	l.stop(2)
	l.add(0, 4000)
	l.compactLogs()
	m.breaks.Store(2)
	l.ok(l.resume())
	l.has(2)
	l.equal("true", m.breaks.Load() <= 0)

	// Nothing of any attempt stays held.
	_, err := l.b.at(2).Purge(l.ctx, l.q)
	l.ok(err)
	for i, n := range l.b.nodes {
		until(t, fmt.Sprint("node ", i+1, " keeps no bodies"), func() bool {
			l.ok(n.Compact(l.ctx))
			return partsOf(n).host.LogStore().Stats().LiveBytes < 16<<10
		})
	}
}
