package health

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// Clocks exchanges the wall clocks of the brokers in the hellos, and passes those of the other members to this node's broker. Only
// answers count, since their round trip shows how old a reading is. Its methods may be called concurrently.
type Clocks struct {
	self    uint64
	cluster *clustermap.Map
	peers   *peers.Table
	broker  atomic.Pointer[clock.Majority] // nil until a broker opens

	mu       sync.Mutex // guards readings; taken before the locks of the peer table and the cluster map
	readings map[uint64]clockReading
}

// clockReading is the clock of one process.
type clockReading struct {
	start   uint64 // peers.Hello.Start
	reading clock.Reading
}

// NewClocks returns the clocks of the node self, which has no broker yet.
func NewClocks(self uint64, cluster *clustermap.Map, table *peers.Table) *Clocks {
	return &Clocks{self: self, cluster: cluster, peers: table, readings: map[uint64]clockReading{}}
}

// Attach connects the broker of the node.
func (c *Clocks) Attach(broker *clock.Majority) {
	c.mu.Lock()
	clear(c.readings) // they are relative to the clock of a broker
	c.broker.Store(broker)
	c.mu.Unlock()
	c.publish()
}

// Report returns the section of a hello.
func (c *Clocks) Report() *peers.ClockReport {
	if broker := c.broker.Load(); broker != nil {
		return &peers.ClockReport{Wall: broker.Wall()}
	}
	return &peers.ClockReport{}
}

// Asking is called before a hello is sent, and its result with the answer, once that is in the peer table.
func (c *Clocks) Asking() (answered func(*peers.Hello)) {
	broker := c.broker.Load()
	if broker == nil {
		return func(*peers.Hello) {}
	}
	convert := broker.Ask()
	return func(h *peers.Hello) {
		if h.Clock == nil || h.Clock.Wall <= 0 {
			return
		}
		reading, inTime := convert(h.Clock.Wall)
		c.mu.Lock()
		if inTime && c.broker.Load() == broker {
			c.readings[h.Node] = clockReading{start: h.Start, reading: reading}
		}
		c.mu.Unlock()
		c.publish()
	}
}

// publish passes the readings of the members that are up to the broker. It reports whether one of those has a clock that was not read yet.
//
// It takes a majority of all members, since the voters may be few. A member in Replace reports no clock, and does not count.
func (c *Clocks) publish() (unread bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	broker := c.broker.Load()
	if broker == nil {
		return false
	}
	members := 0
	current := map[uint64]clockReading{}
	var readings []clock.Reading
	for node := range c.cluster.Members() {
		v := c.peers.View(node)
		if v.Hello != nil && v.Hello.Clock == nil {
			continue
		}
		members++
		h := v.AcceptedHello()
		if r, read := c.readings[node]; h != nil && read && r.start == h.Start {
			current[node] = r
			readings = append(readings, r.reading)
		} else if h != nil && h.Clock.Wall > 0 {
			unread = true
		}
	}
	c.readings = current
	broker.Set(readings, members/2+1)
	return unread
}

// check raises or clears the problem of this node's clock. It reports whether new readings are needed soon, which a large cluster would
// otherwise get only with its rare hellos.
func (c *Clocks) check(w *problemWatch, now time.Time) (ask bool) {
	unread := c.publish()
	broker := c.broker.Load()
	if broker == nil {
		return false
	}
	ahead, agreed := broker.Deviation()
	key := problems.Key{Kind: problems.ClockSkew, Node: c.self}
	wrong := ahead.Abs() > clock.Agreement
	raised := w.hasLasted(key, wrong, now)
	w.set(key, raised, func() string { return skewText(c.cluster.Name(c.self), ahead, agreed) })
	return unread || wrong && !raised
}

func skewText(node string, ahead time.Duration, agreed bool) string {
	direction := "ahead of"
	if ahead < 0 {
		direction = "behind"
	}
	text := fmt.Sprintf("the clock of node %s is %v %s", node, ahead.Abs().Round(time.Second), direction)
	if agreed {
		return text + " those of the majority, which the cluster follows. Synchronize it, since programs on that machine use it too"
	}
	return text + " the cluster's time. No majority of the clocks agrees, so that time just keeps advancing. Synchronize all clocks"
}
