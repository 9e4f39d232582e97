package replicate

import (
	"net"
	"slices"
	"sync"
)

const (
	mostStrangers = 128 // connections before their handshake is done
	mostPeers     = 512 // and after it
)

// crowd bounds a number of connections. The oldest gives way, so that silent ones keep no member out.
type crowd struct {
	mu  sync.Mutex // guards below; leaf
	all []net.Conn
}

func (c *crowd) enter(conn net.Conn, most int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all = append(c.all, conn)
	if len(c.all) > most {
		_ = c.all[0].Close()
		c.all = slices.Delete(c.all, 0, 1)
	}
}

func (c *crowd) leave(conn net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all = slices.DeleteFunc(c.all, func(x net.Conn) bool { return x == conn })
}
