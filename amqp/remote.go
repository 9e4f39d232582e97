package amqp

import (
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
)

// remoteBroker is the state of a virtual host whose broker is a client of package remote. Such a broker accepts a publish before its
// server has seen it, so TryPublish cannot tell that the server is full. The server is asked instead: before the first publish, and then at
// each monitorInterval for as long as clients publish or wait.
type remoteBroker struct {
	hasRoom   atomic.Bool // the last answer is recent, and was yes
	published atomic.Bool // since the last question

	mu       sync.Mutex // guards watching; leaf lock
	watching bool
}

// remoteOf returns nil if the queues of b are in this process.
func remoteOf(b *bourse.Broker) *remoteBroker {
	if _, ok := backend.PartsOf(b).Backend.(backend.Remote); ok {
		return &remoteBroker{}
	}
	return nil
}

// awaitRemoteRoom is called before each publish to a remote broker. It blocks the connection while the server has no room.
func (c *connection) awaitRemoteRoom() {
	r := c.vhost.remote
	if !r.hasRoom.Load() {
		c.awaitRoom()
		r.mu.Lock()
		r.hasRoom.Store(true)
		if !r.watching {
			r.watching = true
			c.server.goroutines.Go(c.vhost.watchRoom) // ends when nobody publishes, or with the server; Shutdown waits
		}
		r.mu.Unlock()
	}
	if !r.published.Load() {
		r.published.Store(true)
	}
}

// watchRoom keeps hasRoom up to date. It also tells the clients whose publishes wait at the server, since they may not publish again.
func (v *vhost) watchRoom() {
	s, r := v.server, v.remote
	blocked := map[*connection]func(){}
	for more := true; more; {
		more = s.timers.pause(s.running, monitorInterval)
		waiting := v.unconfirmedPublishers()
		more = more && (r.published.Swap(false) || len(waiting) > 0)
		var err error
		if more {
			err = v.broker.AwaitRoom(ended)
		}
		full := isAny(err, bourse.ErrMemoryFull, bourse.ErrDiskFull)
		for _, c := range waiting {
			if full && blocked[c] == nil {
				blocked[c] = c.announceBlocked(err)
			}
		}
		if !full {
			for _, unblock := range blocked {
				unblock()
			}
			clear(blocked)
		}
		r.mu.Lock()
		r.hasRoom.Store(more && !full)
		r.watching = more
		r.mu.Unlock()
	}
}

func (v *vhost) unconfirmedPublishers() (all []*connection) {
	for _, c := range v.server.openConnections() {
		c.mu.Lock()
		if c.vhost == v && c.pending > 0 {
			all = append(all, c)
		}
		c.mu.Unlock()
	}
	return all
}
