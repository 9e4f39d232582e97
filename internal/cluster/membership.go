package cluster

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/replica"
)

// membership is the mode of a node in a cluster. Until all nodes take calls it falls back on leaderOnly.
//
// The catalogue gives the node a session with a lease, which run renews. The consumers of this broker belong to that
// session, so they stay when a leader changes. If the node cannot renew the lease in time, because it was paused or cut
// off, it ends its consumers itself. That is before the others take back what those hold. Then it joins again.
//
// The catalogue also has the time of the cluster. Its leader proposes a tick each second, from which every node knows
// how far its own clock is from that time. So the clock of one node, whatever it shows, moves no deadline. Without a leader
// the time in the log stands still, so the nodes that stayed up report theirs to a leader that has just started, see reportTime.
type membership struct {
	leaderOnly
	node     engine.Member   // fixed, as are all above listens
	upgrader engine.Upgrader // node, if it is one; else nil
	started  machine.Instant // on the own clock
	done     chan struct{}   // closed when run has returned; nil: it was not started
	told     chan struct{}   // capacity 1; sent by notice and wake, received by run
	live     chan struct{}   // closed, under the shard.mu of the catalogue, when that has the time of a running cluster

	listens atomic.Bool   // the catalogue here has caught up, so further commands are news
	running atomic.Bool   // such a command came from a node that knows the time
	ticks   atomic.Uint64 // number of such commands that carried a time
	doubted atomic.Uint32 // a session for which holds has found the lease over
	ready   atomic.Bool   // calls need not wait any more, see enter
	timely  atomic.Bool   // this node has heard the time of the cluster since it started
	shared  atomic.Bool   // all nodes take calls
	until   atomic.Int64  // when the lease is no longer trusted, on the broker's own clock

	traffic   traffic
	rules     machine.Rules              // of the metadata group, as applied has last seen them; guarded by the lock of that
	audited   map[uint64]machine.Receipt // by replica: where dropReceipts goes on; owned by run
	mu        invariant.Mutex            // guards below; a leaf
	changed   chan struct{}              // closed and replaced when ready changes
	joined    uint32                     // the session; 0: none
	consumers uint32                     // ids given in the session
	life      context.Context            // ends with the session; nil before the first
	end       context.CancelFunc
}

const (
	// memberPause is the time between two ticks of the catalogue.
	memberPause = time.Second
	// A node renews its lease when a fifth of that is over, and gives up after two thirds.
	renewAfter = 5
	trustTwo   = 3
)

func newMembership(base leaderOnly, node engine.Member) *membership {
	m := &membership{
		leaderOnly: base, node: node, started: base.env.Clock.Own(), audited: map[uint64]machine.Receipt{},
		told: make(chan struct{}, 1), changed: make(chan struct{}), live: make(chan struct{}),
	}
	m.upgrader, _ = node.(engine.Upgrader)
	return m
}

func (m *membership) AnyNode() bool  { return m.shared.Load() }
func (*membership) SyncsFirst() bool { return true }

func (m *membership) Traits() backend.Traits {
	return backend.Traits{Waits: true, Resumes: m.shared.Load()}
}

// awaitServing does not wait, since that may take a majority.
func (*membership) awaitServing(context.Context, *replica.Replica) error { return nil }

// IsNew goes by the time of cmd, since a node replays its logs after they are open.
func (m *membership) IsNew(cmd []byte) bool {
	return cmd != nil && machine.TimeOf(cmd) >= m.started+m.env.Clock.Skew()
}

func (m *membership) Scarce() bool {
	node, ok := m.node.(engine.Limited)
	return ok && node.Scarce()
}

// Lease is not 0 for a new cluster, and for an old one as soon as all its members could follow.
func (m *membership) Lease(number uint64, state *machine.Machine) time.Duration {
	shared := m.shared.Load()
	if number == 1 {
		shared = state.Shared || !state.Opened() || m.node.Upgraded() || slices.Contains(m.agreed(), engine.FeatureAnyNode)
	}
	if !shared {
		return 0
	}
	return m.node.Lease()
}

func (m *membership) Leave(s *replica.Replica) {
	switch session := m.current(); {
	case !m.shared.Load():
		m.leaderOnly.Leave(s)
	case session != 0:
		if s.RemoveNode(session); s == m.p.First {
			_ = s.Post(func(dst []byte, _ machine.Instant) []byte { return machine.AppendLeave(dst, session) })
		}
	}
}

func (m *membership) Session() machine.SessionID {
	if !m.shared.Load() {
		return m.leaderOnly.Session()
	}
	return machine.SessionID(m.current())
}

func (m *membership) Grouping() (g machine.Grouping) {
	if !m.shared.Load() || !m.p.Separate {
		return g
	}
	g.Most = m.node.Groups()
	for _, s := range m.p.All() {
		if load, _ := m.progress(s); s.IsGroup && load >= 1 {
			g.Loads = append(g.Loads, machine.Load{Group: s.Number, Commands: uint32(load)})
		}
	}
	return g
}

// start starts run, which ends by stop.
func (m *membership) start() {
	m.done = make(chan struct{})
	go m.run()
}

// stop waits for run, which ends with env.over. The session stays until the consumers have left the queues.
func (m *membership) stop() {
	if m.done != nil {
		<-m.done
	}
}

// HandOver has other nodes take the shards that are led here, since this broker is about to close.
func (m *membership) HandOver() {
	if node, ok := m.node.(engine.Balancer); ok {
		node.HandOver()
	}
}

func (m *membership) Enter(ctx context.Context) error {
	if !m.Waits() {
		return nil
	}
	return m.UnlessDegraded(ctx, m.AwaitEntry)
}

// AwaitEntry returns when calls can be made at this node: when it is known whether all nodes take calls and, if so, this one
// has joined. Without a majority it waits until ctx ends.
func (m *membership) AwaitEntry(ctx context.Context) error {
	for !m.ready.Load() {
		m.mu.Lock()
		turned, ready := m.changed, m.ready.Load()
		m.mu.Unlock()
		if ready {
			break
		}
		select {
		case <-turned:
		case <-m.env.Over.Done():
			return engine.ErrClosed
		case <-ctx.Done():
			if full := m.Degraded(); full != nil {
				return errtext.Errorf("%w: %w: %w", engine.ErrNoQuorum, full, ctx.Err())
			}
			return errtext.Errorf("%w: %w", engine.ErrNoQuorum, ctx.Err())
		}
	}
	return nil
}

// Ascertain returns the result of a look at the topology, for calls without a context. An error counts only from a current catalogue.
func (m *membership) Ascertain(look func() error) error {
	if err := look(); err == nil {
		return err
	}
	ctx, end := m.patience(m.trust())
	defer end()
	if m.p.Current(ctx) != nil {
		return cmp.Or(m.env.CheckOpen(), engine.ErrNoQuorum)
	}
	return look()
}

// Waits reports whether enter would wait.
func (m *membership) Waits() bool { return !m.ready.Load() }

func (m *membership) setReady(ready bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ready.Store(ready)
	close(m.changed)
	m.changed = make(chan struct{})
}

func (m *membership) wake() {
	chans.Notify(m.told)
}

// rest waits for so long, or until wake. It returns false if run is to stop.
func (m *membership) rest(pause time.Duration) bool {
	ctx, cancel := context.WithCancel(m.env.Over)
	defer cancel()
	defer m.env.Clock.AfterFunc(pause, cancel)()
	select {
	case <-ctx.Done():
	case <-m.told:
	}
	return m.env.Over.Err() == nil
}

// run joins the cluster, again and again, until stop.
func (m *membership) run() {
	defer close(m.done)
	if !m.learn() {
		return
	}
	m.node.Share()
	m.confirmRoutes(0) // so that the catalogue counts them
	for first := true; m.env.Over.Err() == nil; first = false {
		session, asked, ok := m.join()
		if ok && first {
			for _, s := range m.p.All() {
				s.Share() // now that this node knows the time of the cluster
			}
		}
		if ok {
			m.stay(session, asked)
		}
	}
}

// learn returns true when all nodes take calls. Until then, and once it is certain that they do not yet, calls are made
// where a queue is led. It returns false if run is to stop.
func (m *membership) learn() bool {
	if f := m.p.follower; f != nil && f.CatchUp(m.env.Over) != nil {
		return false
	}
	m.listens.Store(true)
	for first, agreed := m.p.First, false; !m.shared.Load(); {
		if !m.ready.Load() && first.WasOpened() {
			m.setReady(true)
		}
		if !agreed && m.ready.Load() && first.IsLeader() {
			if agreed = slices.Contains(m.agreed(), engine.FeatureAnyNode); agreed { // a later lead finds that by itself
				first.Share()
			}
		}
		if !m.rest(memberPause) {
			return false
		}
	}
	m.setReady(false)
	return true
}

// join gets a session from the catalogue. asked is when it was asked for, on the broker's own clock.
func (m *membership) join() (session uint32, asked machine.Instant, ok bool) {
	start, first := replica.RandomID(), m.p.First
	reported, ticks := false, uint64(0)
	for m.env.Over.Err() == nil {
		asked = m.own()
		ctx, end := m.patience(m.trust() / 2) // for a lease that has half of its time left, at least
		a, err := first.Call(ctx, replica.Lazily, func(dst []byte, _ machine.Instant) []byte {
			if m.isLive() {
				return machine.AppendRejoin(dst, m.node.Node(), start, m.node.Lease())
			}
			return machine.AppendJoin(dst, m.node.Node(), start, m.node.Lease())
		})
		if err == nil {
			if _, live := chans.Await(ctx, m.live); !live {
				err = ctx.Err()
			}
		}
		late := ctx.Err() != nil
		end()
		joined := err == nil && a.Code > machine.AnswerNumber
		if heard := m.ticks.Load(); joined && (!reported || heard == ticks) { // after a report, wait for the time that the leader chooses
			reported, ticks = m.reportTime(m.env.Clock.Skew()), heard
			joined = !reported
		}
		if joined {
			m.takeTime()
			m.p.owe()
			m.until.Store(int64(asked + m.trust()))
			session = uint32(a.Code - machine.AnswerNumber)
			m.mu.Lock()
			m.joined, m.consumers = session, 0
			m.life, m.end = context.WithCancel(m.env.Over)
			m.mu.Unlock()
			m.setReady(true)
			return session, asked, true
		}
		if !late {
			m.rest(memberPause)
		}
	}
	return 0, 0, false
}

// patience returns a context that ends after so long, or when run is to stop.
func (m *membership) patience(most machine.Instant) (ctx context.Context, end func()) {
	ctx, cancel := context.WithCancel(m.env.Over)
	stop := m.env.Clock.AfterFunc(time.Duration(most), cancel)
	return ctx, func() { stop(); cancel() }
}

// stay renews the lease of a session until it is lost. asked is when the last renewal that succeeded was proposed.
func (m *membership) stay(session uint32, asked machine.Instant) {
	lease, trust := m.node.Lease(), m.trust()
	first := m.p.First
	for reroutes := uint64(0); m.rest(memberPause); {
		if first.IsLeader() {
			_ = first.Post(machine.AppendTick) // an error means that the log is closed
		}
		for _, s := range m.p.All() {
			if s.IsLeader() {
				m.raiseRules(s)
				m.removeLost(s)
				m.dropReceipts(s)
			}
		}
		m.traffic.measure(m.p)
		now := m.own()
		if now >= asked+trust || m.doubted.Load() == session { // deliveries may have been dropped, even if a renewal came after that
			m.lose(backend.ErrCutOff)
			return
		}
		if now-asked < machine.Instant(lease)/renewAfter {
			continue
		}
		reroutes = m.p.excuse(reroutes)
		skew := m.env.Clock.Skew() // the answer may bring the time at which an outage began
		ctx, end := m.patience(asked + trust - now)
		a, err := first.Call(ctx, replica.Lazily, func(dst []byte, _ machine.Instant) []byte { return machine.AppendStay(dst, session, lease) })
		end()
		switch {
		case err == nil && a.Code == machine.AnswerOK:
			asked = now
			m.until.Store(int64(asked + trust))
			m.reportTime(skew)
		case m.env.Over.Err() != nil:
			return
		case err == nil, m.own() >= asked+trust:
			m.lose(err)
			return
		}
	}
}

// trust is for how long after a renewal nobody else can have got what this node holds.
func (m *membership) trust() machine.Instant { return machine.Instant(m.node.Lease()) * 2 / trustTwo }

// Holds reports whether a delivery that ends at deadline is still this node's. A process that was paused may not know yet that it is not.
func (m *membership) Holds(consumer machine.ConsumerID, deadline machine.Instant) bool {
	if m.leaseOver() {
		m.doubted.Store(consumer.Session())
		return false
	}
	return m.env.Now() < deadline
}

// own is the time by which this node judges its lease. It goes on while the computer is suspended, as that of the others does.
func (m *membership) own() machine.Instant {
	return m.env.Clock.Own() + machine.Instant(m.node.Slept())
}

// leaseOver reports whether the others may have ended the session of this node.
func (m *membership) leaseOver() bool {
	return m.shared.Load() && m.own() >= machine.Instant(m.until.Load())
}

func (m *membership) unsure() bool { return m.Waits() || m.leaseOver() }

// confirmRoutes tells the catalogue that this node routes by a topology with so many Reroutes.
func (m *membership) confirmRoutes(reroutes uint64) {
	// An error means that the log is closed, or that this node has yet to join, which says as much.
	_ = m.p.First.Post(func(dst []byte, _ machine.Instant) []byte { return machine.AppendRoutes(dst, m.node.Node(), reroutes) })
}

// AwaitRoutes returns when all nodes with a session have confirmed so many Reroutes. A dead node has one until its lease is over.
func (m *membership) AwaitRoutes(ctx context.Context, reroutes uint64) error {
	if err := m.UnlessDegraded(ctx, func(ctx context.Context) error { return m.awaitAllRoute(ctx, reroutes) }); err != nil {
		return backend.HalfDone(err)
	}
	return nil
}

func (m *membership) awaitAllRoute(ctx context.Context, reroutes uint64) error {
	for first := m.p.First; ; {
		var done bool
		turned := first.Look(func(state *machine.Machine) { done = state.AllRoute(reroutes) })
		if done {
			return nil
		}
		select {
		case <-turned:
		case <-m.env.Over.Done():
			return engine.ErrClosed
		case <-ctx.Done():
			return errtext.Errorf("%w: the change is stored, but not all nodes route by it yet: %w", engine.ErrUnknownOutcome, ctx.Err())
		}
	}
}

// lose ends the session and all its consumers. why is nil if the others have ended it.
func (m *membership) lose(why error) {
	m.setReady(false)
	m.mu.Lock()
	m.joined = 0
	end := m.end
	m.mu.Unlock()
	end()
	m.env.Log.Warn("this node was out of touch with the others for too long: its consumers have ended, and it joins again",
		"node", m.node.Node(), "err", why)
	for _, s := range m.p.All() {
		s.CutOff()
	}
}

// NewConsumer returns an id that was never used before. It is 0 if there is no session.
func (m *membership) NewConsumer(s *replica.Replica) machine.ConsumerID {
	if !m.shared.Load() {
		return m.leaderOnly.NewConsumer(s)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.joined == 0 {
		return 0
	}
	m.consumers++
	return machine.ConsumerID(m.joined)<<32 | machine.ConsumerID(m.consumers)
}

// current returns the session of this node; 0: none.
func (m *membership) current() uint32 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.joined
}

// Lifetime returns a context for calls that concern one consumer. It ends with the session, and the consumer with it.
func (m *membership) Lifetime(id machine.ConsumerID) context.Context {
	if id.OfNode() {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.joined == id.Session() {
			return m.life
		}
		return chans.Ended
	}
	return context.Background()
}

// removeLost removes the consumers of nodes that are gone from a replica that is led here. It is repeated, since a command of such a node
// may still come after that.
func (m *membership) removeLost(s *replica.Replica) {
	var sessions []uint32
	s.Look(func(state *machine.Machine) {
		if s != m.p.First && s.LeadingLocked() {
			sessions = state.Sessions(nil)
		}
	})
	for _, session := range sessions {
		if m.p.First.IsOver(session) {
			_ = s.Post(func(dst []byte, at machine.Instant) []byte { return machine.AppendPart(dst, at, session, true) })
		}
	}
}

// Degraded returns an ErrDiskFull while full disks keep this node from following the cluster, and else nil.
func (m *membership) Degraded() error {
	if node, ok := m.node.(engine.Limited); ok {
		return node.Degraded()
	}
	return nil
}

func (m *membership) UnlessDegraded(ctx context.Context, wait func(context.Context) error) error {
	if _, limited := m.node.(engine.Limited); !limited {
		return wait(ctx)
	}
	for ctx = m.env.Guard.Shield(ctx); ; {
		try, cancel := context.WithCancel(ctx)
		stop := m.env.Clock.AfterFunc(m.node.Lease(), cancel)
		err := wait(try)
		late := try.Err() != nil
		stop()
		cancel()
		if err == nil || !late || ctx.Err() != nil {
			return err
		}
		if full := m.Degraded(); full != nil {
			return errtext.Errorf("%w: %w", engine.ErrNoQuorum, full)
		}
	}
}
