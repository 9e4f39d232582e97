package transport

import (
	"net"
	"slices"
	"sync"
)

const (
	maxHandshaking = 128 // incoming connections whose handshake is in progress
	maxEstablished = 512 // incoming connections whose handshake is done
)

// connLimit bounds the number of open connections. At the limit it closes the oldest, so that idle connections cannot lock a member out.
type connLimit struct {
	mu  sync.Mutex // guards below; leaf
	all []net.Conn
}

func (c *connLimit) enter(conn net.Conn, most int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all = append(c.all, conn)
	if len(c.all) > most {
		_ = c.all[0].Close()
		c.all = slices.Delete(c.all, 0, 1)
	}
}

func (c *connLimit) leave(conn net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all = slices.DeleteFunc(c.all, func(x net.Conn) bool { return x == conn })
}
