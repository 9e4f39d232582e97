package transport

import (
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	keepAliveInterval = 500 * time.Millisecond

	// After so many intervals without a byte, the path of a connection is checked, and the connection is closed.
	doubtIntervals  = 2
	silentIntervals = int(SilenceTimeout / keepAliveInterval)
)

var keepAliveFrame = new(frames).encodeBytes(frameWorking, nil, nil)

// watchedConn is a connection that proves that its bytes arrive. The pings cannot, since a firewall may forget a single connection.
//
// Both ends send keep-alives between their frames, so these get stuck behind any data that is lost. An end that waits in vain for bytes
// closes the connection. Only the time inside Read counts, so a receiver that waits for its disk keeps the connection.
type watchedConn struct {
	net.Conn
	turn   chan struct{} // capacity 1; whoever writes a frame sends to it before, and receives afterwards
	reads  atomic.Uint64 // grows when a Read begins and when it ends, so it is odd during one
	failed chan struct{} // closed when a Read has failed
	fail   func()        // closes failed, once
	silent atomic.Bool   // the connection was closed for its silence
}

// newWatchedConn returns a connection whose keep-alives have not started.
func newWatchedConn(conn net.Conn) *watchedConn {
	c := &watchedConn{Conn: conn, turn: make(chan struct{}, 1), failed: make(chan struct{})}
	c.fail = sync.OnceFunc(func() { close(c.failed) })
	return c
}

// Read implements net.Conn.
func (c *watchedConn) Read(b []byte) (int, error) {
	c.reads.Add(1)
	n, err := c.Conn.Read(b)
	c.reads.Add(1)
	if err == nil {
		return n, nil
	}
	c.fail()
	if c.silent.Load() {
		err = errSilent
	}
	return n, err
}

// start starts the keep-alives. closeRaw closes the connection without a write, and overdue is called when bytes are late. The result
// closes the connection, and waits until the keep-alives have ended.
func (c *watchedConn) start(closeRaw, overdue func()) (stop func()) {
	var running sync.WaitGroup
	running.Go(func() { // until the connection fails; stop causes that, and waits
		defer closeRaw() // which also ends a write that the peer will never read
		c.watch(&running, overdue)
	})
	return func() {
		c.fail()
		running.Wait()
	}
}

// watch sends keep-alives until the connection fails or falls silent. It counts ticks, so that a pause of this process is not held against
// the other one.
func (c *watchedConn) watch(running *sync.WaitGroup, overdue func()) {
	tick := time.NewTicker(keepAliveInterval)
	defer tick.Stop()
	var last uint64
	for quiet := 0; quiet < silentIntervals; {
		select {
		case <-c.failed:
			return
		case <-tick.C:
		}
		select {
		case c.turn <- struct{}{}:
			running.Go(c.sendKeepAlive) // ends with the connection at the latest
		default: // a frame is being written
		}
		reads := c.reads.Load()
		quiet++
		if reads != last || reads%2 == 0 {
			quiet = 0
		}
		last = reads
		if quiet == doubtIntervals {
			overdue()
		}
	}
	c.silent.Store(true)
}

// sendKeepAlive writes a keep-alive, and gives up the turn. It has the longest timeout of any frame, since it may wait behind one.
func (c *watchedConn) sendKeepAlive() {
	defer func() { <-c.turn }()
	if writeWithin(c.Conn, keepAliveFrame, chunkTimeout) != nil {
		c.fail()
	}
}
