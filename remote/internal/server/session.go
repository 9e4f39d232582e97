package server

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/jobs/suspect"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/outbound"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// maxBacklog is the number of unacknowledged bytes at which the sender pauses. It limits throughput to that much per round trip.
const maxBacklog = 1 << 20

// session is the server's state for one client, from its first connection until it closes or its lease expires.
type session struct {
	// The fields before mu do not change after newSession.
	*Server
	secret   string
	who      backend.ClientStats
	local    bool // on a Unix socket
	identity backend.Identity
	link     *link.Link
	wake     chan struct{} // capacity 1: the sender has work
	over     chan struct{} // closed when the session has nothing more to send; see windDown
	gone     chan struct{} // closed when its consumers and exclusive queues have ended
	results  *resultSlots
	calling  context.Context
	abort    context.CancelFunc // ends calling
	workers  sync.WaitGroup     // the publisher and the calls; added to under mu while ending is nil

	published, delivered atomic.Uint64
	topology             *topology.Topology // the one whose settings the consumers have; owned by the sender
	waiting              waitQueue
	publisher            publisher
	token                sessionToken
	awaited              backend.Awaited
	problems             atomic.Pointer[problemReport]
	leases               leases
	suspects             suspect.Gate
	known                model.Known // the queue settings that the client knows
	newcomer             bool        // see waivers.take
	readsStaleAt         bool        // the client has protocol.FeatureStaleAt
	limited              bool        // see servesOnlyOperator

	mu        sync.Mutex
	conn      *connection // the latest
	attempt   uint64      // the highest Hello.Attempt that has asked to resume
	connected bool
	lease     *time.Timer
	suspect   bool // the last check of the lease found it nearly over
	ending    *ending
	accepted  uint64 // the highest id of a request that was not ignored
	requests  map[uint64]*request
	budgets   [3]protocol.Budget // by request.class
	settled   chan struct{}      // closed when requests becomes empty; nil if nothing waits for that
	outbox    outbox
	consumers map[uint64]*consumer
	ownedIn   uint64                             // the backend.Tenure in which the first of owned was declared
	addedIn   uint64                             // the backend.Tenure after the last was
	owned     map[model.QueueID]string           // its exclusive queues
	inboxes   map[model.QueueID]backend.Consumer // the consumers behind Get, for the queues that have an inbox
	backups   map[uint64]*backup
}

// The values of request.class.
const (
	publishing = iota
	calling
	watching
)

// request is a publish or a call whose answer has not been sent.
type request struct {
	s      *session
	id     uint64
	class  int
	bytes  int
	prompt bool            // its answer may overtake other frames
	answer []byte          // error and result; nil for a stored publish
	parts  []outbound.Part // the rest of an answer that has large bodies
	sent   func()          // called when the answer has left the outbox; may be nil

	// The remaining fields are guarded by session.mu. cancel is nil while the request cannot be cancelled through a context.
	cancel    func(why error)
	pending   backend.Abandoner
	cancelled error
	dropped   bool // it gets no answer, see dropWatches
}

func newSession(s *Server, conn *connection, local bool, who backend.ClientStats) *session {
	c := &session{
		Server: s, secret: rand.Text(), who: who, local: local, identity: s.backend.Identity(), conn: conn, connected: true,
		wake: make(chan struct{}, 1), over: make(chan struct{}), gone: make(chan struct{}), results: newResultSlots(),
		requests: map[uint64]*request{}, consumers: map[uint64]*consumer{}, inboxes: map[model.QueueID]backend.Consumer{},
	}
	c.link = link.New(c.notify, s.Lease, conn.roundTrip)
	c.link.Broken = c.bodyGone
	c.link.KeepAlive = s.Lease / 4 // longer than the interval between pings
	c.leases.getter = s.backend.NewGetter(c.leaseOf(c.secret, 0))
	c.calling, c.abort = context.WithCancel(context.Background())
	return c
}

func (c *session) notify() { chans.Notify(c.wake) }

// resume makes conn the connection of the session, once the reader of the previous one has ended. It refuses a hello that a later
// one has overtaken, whose Received is out of date.
func (c *session) resume(conn *connection, attempt uint64) bool {
	c.mu.Lock()
	before, overtaken := c.conn, attempt < c.attempt
	c.attempt = max(c.attempt, attempt)
	c.mu.Unlock()
	if overtaken {
		return false
	}
	_ = before.raw.Close()
	if !await(before.done, c.Lease/2) || !c.mayRenew() {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ending != nil || c.conn != before || attempt < c.attempt {
		return false
	}
	c.conn = conn
	c.connected = true
	return true
}

// read is the reader of one connection.
func (c *session) read(conn *connection, from uint64) {
	defer close(conn.done)
	c.followConnection()
	err := c.link.Run(conn, from, protocol.MaxFrameBytes(int(c.maxBodyBytes.Load())), c.handle)
	if errors.Is(err, link.ErrProtocol) {
		c.endForViolation(err) // the sender tells the client why, and then closes the connection
		return
	}
	_ = conn.raw.Close()
	c.mu.Lock()
	c.connected = false
	c.mu.Unlock()
	if c.local {
		c.end(ending{reason: "its process has ended", lost: true})
	}
	c.followConnection()
}

func (c *session) endForViolation(err error) {
	c.end(ending{reason: err.Error(), lost: true, violation: true})
}

func (c *session) handle(kind byte, body []byte) error {
	r := wire.NewReader(body)
	var pool backend.Pool
	if kind == protocol.FrameHandlerPublish || kind == protocol.FrameHandlerCall {
		pool = backend.Pool(r.String())
	}
	switch kind {
	case protocol.FrameCommand:
		return c.command(body)
	case protocol.FramePublish, protocol.FrameHandlerPublish:
		if err := c.checkLimits("publish"); err != nil {
			return err
		}
		if id := r.Uvarint(); r.Err() == nil {
			return c.queuePublish(id, r.Rest(), pool)
		}
	case protocol.FrameCall, protocol.FrameHandlerCall:
		if id, name := r.Uvarint(), r.String(); r.Err() == nil {
			return c.startCall(id, name, r.Rest(), pool)
		}
	case protocol.FrameCancel:
		id, why := r.Uvarint(), context.Canceled
		if r.Bool() {
			why = context.DeadlineExceeded
		}
		c.cancelRequest(id, why)
	case protocol.FramePing:
		sent := time.Duration(r.Varint())
		if !c.mayRenew() {
			break
		}
		c.mu.Lock()
		c.outbox.ping = &sent
		c.mu.Unlock()
		c.notify()
	case protocol.FrameBye:
		c.end(ending{reason: "the client has closed", orderly: true, bye: true, keeps: r.Len() > 0 && r.Bool()})
	default:
		return link.Violation("unknown frame kind %d", kind)
	}
	if r.Done() != nil {
		return link.Violation("malformed frame of kind %d", kind)
	}
	return nil
}

// admitLocked registers a request. If the session is ending it returns nil without an error, and the End frame tells the client to resend
// the request.
func (c *session) admitLocked(id uint64, class, bytes int) (*request, error) {
	limit := [...]int{publishing: protocol.MaxPublishes, calling: protocol.MaxCalls, watching: protocol.MaxWatches}[class]
	switch {
	case c.requests[id] != nil:
		return nil, link.Violation("request %d repeats the id of an unanswered request", id)
	case !c.budgets[class].Admits(limit):
		return nil, link.Violation("more than %d requests or %d bytes are unanswered", limit, protocol.MaxRequestBytes)
	}
	if c.ending != nil {
		return nil, nil
	}
	r := &request{s: c, id: id, class: class, bytes: bytes}
	c.accepted = max(c.accepted, id)
	c.requests[id] = r
	c.budgets[class].Add(bytes)
	return r, nil
}

func (c *session) cancelRequest(id uint64, why error) {
	c.mu.Lock()
	r := c.requests[id]
	if r == nil || r.cancelled != nil {
		c.mu.Unlock()
		return
	}
	r.cancelled = why
	if r.cancel != nil {
		r.cancel(why)
	}
	pending := r.pending
	c.mu.Unlock()
	if pending != nil {
		pending.Abandon(why)
	}
}

// finish queues the answer to a request.
func (r *request) finish(answer []byte) {
	c := r.s
	c.mu.Lock()
	if r.dropped {
		c.mu.Unlock()
		return
	}
	c.outbox.answers = append(c.outbox.answers, r)
	r.answer = answer
	delete(c.requests, r.id)
	if len(c.requests) == 0 && c.settled != nil {
		close(c.settled)
		c.settled = nil
	}
	first := len(c.outbox.answers) == 1
	c.mu.Unlock()
	if first || r.prompt {
		c.notify()
	}
}

func (c *session) stats() (_ backend.ClientStats, live bool) {
	s := c.who
	c.token.describe(&s)
	s.AwaitedQueues = c.awaited.Names()
	s.Published = c.published.Load()
	s.Delivered = c.delivered.Load()
	c.mu.Lock()
	s.Address = addressOf(c.conn.raw)
	s.Connected = c.connected
	s.Pending = c.budgets[publishing].Count
	live = c.ending == nil
	c.mu.Unlock()
	for _, d := range c.listConsumers(false) {
		if b, ok := d.Backlog(false); ok && d.Err() == nil {
			s.Consumers = append(s.Consumers, backend.ClientConsumer{
				ID: d.info.ID.String(), Queue: d.info.Queue.Name, Prefetch: int(d.Info().Prefetch), Unacked: b.Unacked,
			})
		}
	}
	return s, live
}
