package amqp

import (
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse"
)

// budget limits the memory of the unfinished messages and open transactions of all connections. A reader reserves memory before it
// allocates it, and waits if there is none.
//
// A connection keeps its memory while it waits, and only its later frames can free that memory. With a single pool, the connections could
// therefore deadlock. So there are three sources of memory:
//
//  1. The first bytes of each connection are free. A small message never waits, and never takes the lock.
//  2. The shared pool is handed out in order of arrival.
//  3. The first connection that does not fit into the pool gets the overdraft. It leaves the pool, and never waits, until it fits again.
//
// Whenever a connection waits, the one with the overdraft can therefore make progress. If it makes none, the monitor closes it; see
// stalled.
type budget struct {
	limits budgetLimits // fixed

	mu        sync.Mutex // guards the fields below, and account.charged; leaf lock
	shared    int64      // sum of the charges of all accounts except overdrawn; at most limits.shared
	overdrawn *account   // the account with the overdraft; if nil, no connection waits
	peak      int64      // the highest charge of overdrawn
	waiters   []*claim   // in order of arrival
	// stalledFor is how long the waiters have seen no progress.
	stalledFor time.Duration
}

// budgetLimits are in bytes.
type budgetLimits struct {
	free, shared int64
	// A client that exceeds connection or transaction gets an error. Waiting could not help, since the frames that would free its memory
	// come after the frame that waits.
	connection, transaction int64
}

func newBudget(maxBodyBytes int) *budget {
	extra := int64(max(0, maxBodyBytes-bourse.DefaultBodyBytes))
	return &budget{limits: budgetLimits{
		free: freeBudgetBytes, shared: sharedBudgetBytes, connection: connectionBudgetBytes + extra, transaction: transactionBytes + extra,
	}}
}

// account tracks the memory that one connection has reserved.
type account struct {
	conn    *connection // fixed
	held    int64       // reserved bytes; owned by the reader
	charged int64       // max(0, held - limits.free)
}

// claim is a request for memory that is waiting to be granted.
type claim struct {
	account *account
	bytes   int64
	granted chan struct{} // closed by serveLocked
}

// chargeFor returns the charge of an account that holds that many bytes.
func (b *budget) chargeFor(held int64) int64 { return max(0, held-b.limits.free) }

// take charges n more bytes to a. It returns nil if they are granted at once, and otherwise a claim to wait for.
func (b *budget) take(a *account, n int64) *claim {
	b.mu.Lock()
	defer b.mu.Unlock()
	mayTry := a == b.overdrawn || len(b.waiters) == 0
	if mayTry && b.grantLocked(a, n) {
		return nil
	}
	w := &claim{account: a, bytes: n, granted: make(chan struct{})}
	b.waiters = append(b.waiters, w)
	return w
}

func (b *budget) grantLocked(a *account, n int64) bool {
	switch {
	case a == b.overdrawn:
	case b.shared+n <= b.limits.shared:
		b.shared += n
	case b.overdrawn == nil:
		b.shared -= a.charged
		b.overdrawn = a
		b.peak = 0
	default:
		return false
	}
	a.charged += n
	if a == b.overdrawn && a.charged > b.peak {
		b.peak = a.charged
		b.stalledFor = 0
	}
	return true
}

// release returns n bytes of a's charge to the budget, and grants the waiting claims that now fit.
func (b *budget) release(a *account, n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	a.charged -= n
	if a != b.overdrawn {
		b.shared -= n
	}
	if b.overdrawn != nil && b.shared+b.overdrawn.charged <= b.limits.shared {
		b.shared += b.overdrawn.charged
		b.overdrawn = nil
	}
	b.serveLocked()
}

func (b *budget) serveLocked() {
	served := 0
	for _, w := range b.waiters {
		if !b.grantLocked(w.account, w.bytes) {
			break
		}
		close(w.granted)
		b.stalledFor = 0
		served++
	}
	b.waiters = slices.Delete(b.waiters, 0, served)
}

// cancelClaim cancels a waiting claim. It returns false if the claim has already been granted.
func (b *budget) cancelClaim(w *claim) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	i := slices.Index(b.waiters, w)
	if i < 0 {
		return false
	}
	b.waiters = slices.Delete(b.waiters, i, i+1)
	b.serveLocked()
	return true
}

// stalled returns the connection with the overdraft if it has kept others waiting for overdraftTimeout, and otherwise nil. elapsed is the
// time since the last call. The timeout restarts when a claim is granted or the overdraft reaches a new peak. The overdraft is limited, so
// every wait ends.
//
// The timeout does not run while that connection waits for the broker's memory or disk, because the others could not publish either.
func (b *budget) stalled(elapsed time.Duration) *connection {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.waiters) == 0 || b.overdrawn.conn.brokerFull.Load() {
		b.stalledFor = 0
		return nil
	}
	b.stalledFor += elapsed
	if b.stalledFor < overdraftTimeout {
		return nil
	}
	return b.overdrawn.conn
}

// reserve accounts for n more bytes of unfinished messages and open transactions, before they are allocated. It may block the reader.
func (c *connection) reserve(n int64) error {
	b, a := c.server.budget, &c.account
	if a.held+n > b.limits.connection {
		return refuse(contentTooLarge, "the unfinished messages and transactions of this connection exceed %d bytes; "+
			"publish on fewer channels at a time", b.limits.connection)
	}
	if more := b.chargeFor(a.held+n) - b.chargeFor(a.held); more > 0 {
		if w := b.take(a, more); w != nil && !c.awaitClaim(w) {
			return refuse(connectionForced, "the connection was closed while it waited for memory")
		}
	}
	a.held += n
	return nil
}

// awaitClaim waits until w is granted, and returns false if the connection ends first. Only a long wait sends connection.blocked, since
// there can be a short wait for every frame.
func (c *connection) awaitClaim(w *claim) bool {
	brief, cancel := c.timers.within(c.ctx, briefWait)
	defer cancel()
	select {
	case <-w.granted:
		return true
	case <-brief.Done():
	}
	defer c.block(errBudget)()
	select {
	case <-w.granted:
		return true
	case <-c.ctx.Done():
		return !c.server.budget.cancelClaim(w)
	}
}

func (c *connection) unreserve(n int64) {
	b, a := c.server.budget, &c.account
	if less := b.chargeFor(a.held) - b.chargeFor(a.held-n); less > 0 {
		b.release(a, less)
	}
	a.held -= n
}
