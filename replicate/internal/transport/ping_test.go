package transport

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: a node notices a dead process at once and a dead machine within seconds, is in touch again at most 5 s after a partition or a new
// machine, and drops no connection to a node that is only slow. Method: transports without Raft on a network in memory, in virtual time.

// wires is a network in memory.
type wires struct {
	mu    sync.Mutex
	ports map[string]*wirePort
	all   []*wireConn
	down  bool // no packet arrives
}

type wirePort struct {
	net.Listener
	arrivals chan net.Conn
	closed   chan struct{}
}

func (p *wirePort) Accept() (net.Conn, error) {
	select {
	case c := <-p.arrivals:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *wirePort) Close() error { close(p.closed); return nil }

// wireConn is one end of a connection. Once that is lost, neither bytes nor its end reach the other side.
type wireConn struct {
	net.Conn
	lost *atomic.Bool
}

func (c *wireConn) Write(b []byte) (int, error) {
	if c.lost.Load() {
		return len(b), nil
	}
	n, err := c.Conn.Write(b)
	if err != nil {
		err = &net.OpError{Op: "write", Err: err}
	}
	return n, err
}

func (c *wireConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil {
		err = &net.OpError{Op: "read", Err: err}
	}
	return n, err
}

func (c *wireConn) Close() error {
	if c.lost.Load() {
		return c.SetDeadline(time.Unix(1, 0))
	}
	return c.Conn.Close()
}

func (w *wires) listen(_, address string) (net.Listener, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ports[address] = &wirePort{arrivals: make(chan net.Conn), closed: make(chan struct{})}
	return w.ports[address], nil
}

// dial hangs for good if it begins while the network is down, like one to an IP address that is out of date.
func (w *wires) dial(ctx context.Context, address string) (net.Conn, error) {
	here, there := net.Pipe()
	near := &wireConn{here, new(atomic.Bool)}
	w.mu.Lock()
	port, down := w.ports[address], w.down
	w.all = append(w.all, near)
	w.mu.Unlock()
	if down {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if port != nil {
		select {
		case port.arrivals <- &wireConn{there, near.lost}:
			return near, nil
		case <-port.closed:
		}
	}
	return nil, syscall.ECONNREFUSED
}

// cut loses all connections for good, and heal lets new ones through.
func (w *wires) cut() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.down = true
	for _, c := range w.all {
		c.lost.Store(true)
	}
}

func (w *wires) heal() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.down = false
}

// wired is a transport on wires.
type wired struct {
	*Transport
	got   <-chan pb.MessageBatch
	links map[uint64]*sender
}

func (w *wires) start(t *testing.T, id uint64, address string) *wired {
	members := map[uint64]string{1: "127.0.0.1:1", 2: "127.0.0.1:2", 3: "127.0.0.1:3"}
	cfg := nodeConfig{NodeID: id, RaftAddress: members[id], Members: members, Dir: t.TempDir(), RTT: time.Second}
	cfg.InsecureLoopback = true
	cfg.network = Network{Listen: w.listen, Dial: w.dial}
	if address != "" {
		cfg = movedTo(cfg, address)
	}
	tr, got := rawTransport(t, cfg)
	if err := tr.Start(); err != nil {
		t.Fatal(err)
	}
	n := &wired{tr, got, map[uint64]*sender{}}
	for id, r := range tr.remotes() {
		n.links[id] = &sender{t: tr, ctx: tr.ctx, to: r}
		t.Cleanup(n.links[id].Close)
	}
	synctest.Wait()
	return n
}

// reaches sends a message, and reports whether it has arrived.
func (n *wired) reaches(to *wired) bool {
	b := numbered(1, 1)
	b.Requests[0].From = n.env.NodeID
	b.Requests[0].To = to.env.NodeID
	_ = n.links[to.env.NodeID].SendMessageBatch(b)
	synctest.Wait()
	select {
	case <-to.got:
		return true
	default:
		return false
	}
}

// inTouchWithin fails unless messages arrive in both directions soon enough.
func inTouchWithin(t *testing.T, limit time.Duration, a, b *wired) {
	t.Helper()
	begin := time.Now()
	for ; time.Since(begin) <= limit; testkit.Passes(50 * time.Millisecond) {
		if there, back := a.reaches(b), b.reaches(a); there && back && time.Since(begin) <= limit {
			return
		}
	}
	t.Fatalf("nodes %d and %d are not in touch after %v", a.env.NodeID, b.env.NodeID, limit)
}

func onWires(t *testing.T, f func(t *testing.T, w *wires, one, two *wired)) {
	synctest.Test(t, func(t *testing.T) {
		w := &wires{ports: map[string]*wirePort{}}
		one, two := w.start(t, 1, ""), w.start(t, 2, "")
		inTouchWithin(t, 0, one, two)
		f(t, w, one, two)
	})
}

func TestDeadProcessIsNoticedAtOnce(t *testing.T) {
	onWires(t, func(t *testing.T, w *wires, one, two *wired) {
		for range 2 * quickDials {
			_ = two.Close()
			testkit.Passes(5 * time.Millisecond)
			if one.env.Peers.View(2).Contact != peers.Gone {
				t.Fatalf("after its end: %+v", one.env.Peers.View(2))
			}
			two = w.start(t, 2, "")
			if v := one.env.Peers.View(2); v.Contact != peers.Up || v.Hello.Start != two.start {
				t.Fatalf("after its start: %+v", v)
			}
			inTouchWithin(t, 0, one, two)
		}
	})
}

func TestPartitionHealsWithinSeconds(t *testing.T) {
	for _, ms := range []time.Duration{10, 1000, 2900, 3600, 4100, 9400, 20_000, 115_000} {
		t.Run(fmt.Sprint(ms*time.Millisecond), func(t *testing.T) {
			onWires(t, func(t *testing.T, w *wires, one, two *wired) {
				w.cut()
				for begin := time.Now(); time.Since(begin) < ms*time.Millisecond; testkit.Passes(min(ms, 100) * time.Millisecond) {
					before := time.Now()
					one.reaches(two)
					if time.Since(before) > 0 {
						t.Fatalf("sending has blocked for %v", time.Since(before))
					}
				}
				if v := one.env.Peers.View(2); ms > 4000 && v.Contact != peers.Silent {
					t.Errorf("during the partition: %+v", v)
				}
				w.heal()
				inTouchWithin(t, 5*time.Second, one, two)
			})
		})
	}
}

func TestVanishedMachineReturns(t *testing.T) {
	for _, away := range []time.Duration{0, time.Second, time.Minute} {
		for _, address := range []string{"", "127.0.0.9:2"} {
			onWires(t, func(t *testing.T, w *wires, one, two *wired) {
				w.cut()
				_ = two.Close()
				testkit.Passes(away)
				w.heal()
				inTouchWithin(t, 0, one, w.start(t, 2, address))
			})
		}
	}
}

func TestMovedMembersFindEachOther(t *testing.T) {
	onWires(t, func(t *testing.T, w *wires, _, two *wired) {
		_ = two.Close()
		inTouchWithin(t, 5*time.Second, w.start(t, 2, "127.0.0.9:2"), w.start(t, 3, "127.0.0.9:3"))
	})
}

func TestSlowAnswerDropsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer far.Close()
		l := &outbound{conn: near, drop: func() { _ = near.Close() }}
		go func() { // ends with its answer
			(&Inbound{acceptedConn: &acceptedConn{conn: far}}).withKeepAlive(func() { <-time.After(time.Minute) })
			_ = write(far, closeFrame)
		}()
		testkit.Check(t).Is(l.withSilenceTimeout(func() error { _, err := l.readAnswer(); return err }), errCloseFrame)
	})
}

func TestPingsPassBlockedMessages(t *testing.T) {
	onWires(t, func(t *testing.T, _ *wires, one, two *wired) {
		for range cap(two.got) + 1 { // the last one blocks the reader of the connection
			b := numbered(1, 1)
			b.Requests[0].To = 2
			_ = one.links[2].SendMessageBatch(b)
		}
		line := one.links[2].conn
		testkit.Passes(time.Minute)
		v := one.env.Peers.View(2)
		if time.Since(v.Heard) > maxPingInterval || v.Contact != peers.Up || line.scope.ctx.Err() != nil {
			t.Errorf("after a minute: %+v, %v", v, line.scope.ctx.Err())
		}
		<-two.got
		before := one.env.Peers.View(2).Hello.Seq
		two.SendHellos()
		synctest.Wait()
		if one.env.Peers.View(2).Hello.Seq == before {
			t.Error("SendHellos has sent nothing")
		}
	})
}

func TestPingsAreBounded(t *testing.T) {
	onWires(t, func(t *testing.T, _ *wires, one, two *wired) {
		before := two.env.Peers.View(1).Hello.Seq
		for range 10 * quickPings {
			one.SendHellos()
			synctest.Wait()
		}
		if sent := two.env.Peers.View(1).Hello.Seq - before; sent > quickPings {
			t.Errorf("%d pings at one moment", sent)
		}
	})
}
