package app

import (
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Trap breaks the connection of a client in the middle of its traffic.
type Trap struct {
	Bytes    int  // that pass before the connection breaks
	Incoming bool // count the bytes from the server instead of those to it
	Silent   bool // the connection stays open and loses all bytes, as behind a NAT that has forgotten it; otherwise it is closed
}

// traps has at most one trap that is set.
type traps struct {
	bytesPerSecond atomic.Int64 // that the client can read, or 0 for no limit

	mu     sync.Mutex
	trap   Trap
	sprung chan struct{} // nil if no trap is set
}

// set returns a channel that is closed when the trap has sprung.
func (t *traps) set(trap Trap) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.trap = trap
	t.sprung = make(chan struct{})
	return t.sprung
}

// pass returns how many of n bytes get through, and the trap that springs behind them, if any.
func (t *traps) pass(n int, incoming bool) (int, *Trap) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sprung == nil || t.trap.Incoming != incoming {
		return n, nil
	}
	if n <= t.trap.Bytes {
		t.trap.Bytes -= n
		return n, nil
	}
	close(t.sprung)
	t.sprung = nil
	trap := t.trap
	return trap.Bytes, &trap
}

func (t *traps) watch(conn net.Conn) net.Conn { return &trappedConn{Conn: conn, traps: t} }

type trappedConn struct {
	net.Conn
	traps  *traps
	silent atomic.Bool
}

func (c *trappedConn) spring(trap *Trap) {
	if trap == nil {
		return
	}
	c.silent.Store(trap.Silent)
	if !trap.Silent {
		_ = c.Close() // the next call reports it
	}
}

func (c *trappedConn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		if c.silent.Load() {
			n = 0
		}
		if rate := c.traps.bytesPerSecond.Load(); rate > 0 && n > 0 {
			<-time.After(time.Duration(n) * time.Second / time.Duration(rate))
		}
		n, trap := c.traps.pass(n, true)
		c.spring(trap)
		if n > 0 || err != nil {
			return n, err
		}
	}
}

func (c *trappedConn) Write(b []byte) (int, error) {
	if c.silent.Load() {
		return len(b), nil
	}
	n, trap := c.traps.pass(len(b), false)
	n, err := c.Conn.Write(b[:n])
	c.spring(trap)
	if err != nil {
		return n, err
	}
	return len(b), nil
}
