package link

import (
	"crypto/tls"
	"net"
	"sync"
)

// batchBytes is the most that one system call reads or writes.
const batchBytes = 128 << 10

// recordBytes is the largest content of a TLS record.
const recordBytes = 16 << 10

var batches = sync.Pool{New: func() any { return new([batchBytes]byte) }}

func takeBatch() []byte {
	b, _ := batches.Get().(*[batchBytes]byte) // the pool holds nothing else
	return b[:0]
}

func returnBatch(b []byte) { batches.Put((*[batchBytes]byte)(b[:batchBytes])) }

// Secured is a TLS connection that reads and writes several records with one system call. Package tls makes one call for each record, which
// took a quarter of the CPU time of a busy connection. The buffers are held only while data flows.
type Secured struct {
	*tls.Conn
	raw *batchedConn
}

// Secure wraps raw with side, which is tls.Client or tls.Server.
func Secure(side func(net.Conn, *tls.Config) *tls.Conn, raw net.Conn, cfg *tls.Config) *Secured {
	batched := &batchedConn{Conn: raw}
	return &Secured{side(batched, cfg), batched}
}

// Write must not be called concurrently. After an error it is unknown how much was sent.
func (s *Secured) Write(p []byte) (int, error) {
	if len(p) <= recordBytes {
		return s.Conn.Write(p)
	}
	s.raw.gather()
	n, err := s.Conn.Write(p)
	if failed := s.raw.release(); failed != nil {
		return 0, failed
	}
	return n, err
}

// batchedConn is the connection below TLS. Only package tls reads it, under a lock of its own.
type batchedConn struct {
	net.Conn

	in     []byte // a batch, or nil
	read   int    // bytes of in that have been returned
	filled bool   // the last read filled its buffer, so more is probably waiting

	mu  sync.Mutex // guards out, and is held while writing: the reader of a TLS connection may write too
	out []byte     // a batch while writes are gathered, or else nil
}

func (c *batchedConn) Read(p []byte) (n int, err error) {
	if c.in == nil {
		if !c.filled {
			n, err = c.Conn.Read(p)
			c.filled = n == len(p) && n >= recordBytes/2
			return n, err
		}
		in := takeBatch()
		n, err = c.Conn.Read(in[:batchBytes])
		if n == 0 { // an error that comes with data is repeated by the next read
			returnBatch(in)
			return 0, err
		}
		c.in = in[:n]
		c.read = 0
		c.filled = n == batchBytes
	}
	n = copy(p, c.in[c.read:])
	c.read += n
	if c.read == len(c.in) {
		returnBatch(c.in)
		c.in = nil
	}
	return n, nil
}

func (c *batchedConn) gather() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.out = takeBatch()
}

func (c *batchedConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.out != nil && len(p) > cap(c.out)-len(c.out) {
		if err := c.flushLocked(); err != nil {
			return 0, err
		}
	}
	if len(p) > cap(c.out) {
		return c.Conn.Write(p)
	}
	c.out = append(c.out, p...)
	return len(p), nil
}

func (c *batchedConn) flushLocked() (err error) {
	if len(c.out) > 0 {
		_, err = c.Conn.Write(c.out)
	}
	c.out = c.out[:0]
	return err
}

func (c *batchedConn) release() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	err := c.flushLocked()
	returnBatch(c.out)
	c.out = nil
	return err
}
