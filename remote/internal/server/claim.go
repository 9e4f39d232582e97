package server

import (
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func init() {
	handle(protocol.Claim, atOnce, (*session).claim)
	handleAction(protocol.Sync, atOnce, (*session).sync)
}

// leases is what a session has for consumers that outlive it.
type leases struct {
	getter         backend.Getter   // fixed
	claimedGetters []backend.Leased // the consumers behind the calls of Get of earlier sessions; guarded by session.mu
}

// leaseOf returns the lease of the consumer with that number in the session with that secret. Number 0 stands for the calls of Get. The key
// depends on the client's name, so a secret is of no use to another client.
func (c *session) leaseOf(secret string, consumer uint64) model.ClientLease {
	sum := sha256.Sum256(wire.AppendUint64(wire.AppendString(wire.AppendString([]byte("bourse lease"), c.who.Name), secret), consumer))
	return model.ClientLease{Key: model.ClientKey(sum[:]), Length: c.Lease}
}

// mayRelay reports whether the client may choose the keys of its consumers, as a server does that relays for its own clients. Like
// senderOf, it trusts only a process that could open the directory itself.
func (c *session) mayRelay() bool {
	_, relays := c.backend.(backend.Connection)
	return c.local && c.Authorize == nil && !relays
}

// chooseLease returns the lease with which d is attached or claimed. The client of a relaying server may be renewing its lease there for as
// long as that server trusts this one, so the two leases add up.
func (d *consumer) chooseLease(secret string, relayed model.ClientLease) (model.ClientLease, error) {
	c := d.s
	switch {
	case relayed == model.ClientLease{}:
		return c.leaseOf(secret, d.id), nil
	case !c.mayRelay() || relayed.Length <= 0 || relayed.Length > model.MaxClientLease-c.Lease:
		return relayed, engine.Invalid("Lease", "is out of range, or this client may not relay")
	}
	d.relayed = true
	relayed.Length += c.Lease
	return relayed, nil
}

func (c *session) claim(ctx context.Context, a protocol.Claiming) (got protocol.Claimed, err error) {
	if err := c.mayUse(ctx, Consume, a.Claim.Queue); err != nil {
		return got, err
	}
	if len(a.Gets) > 0 {
		return c.claimGets(ctx, &a)
	}
	if err := checkOptions(a.Claim.Options); err != nil {
		return got, err
	}
	d, err := c.register(a.Consumer, a.Claim.Options.Credit)
	if err != nil {
		return got, err
	}
	d.claimed = true
	d.grace = a.Grace
	d.lastTag[0].Store(a.Claim.LastTag)
	d.prefetch[0].Store(a.Claim.Room)
	d.intake.aside = a.Aside
	a.Claim.Lease, err = d.chooseLease(a.Secret, a.Claim.Lease)
	if err == nil {
		d.Consumer, got.States, err = c.backend.Claim(ctx, a.Claim, d)
	}
	if err == nil {
		err = c.checkClaimed(ctx, &a.Claim, d.Consumer)
	}
	if err != nil {
		c.unregister(d)
		return got, err
	}
	if a.Stopped {
		d.Stop()
	} else if a.Aside && !d.credit {
		_ = d.Suspend(true) // this only reaches the overlay, since Room is 0
	}
	d.start()
	got.Info = d.info
	got.Info.Queue = d.Settings()
	return got, nil
}

func (c *session) claimGets(ctx context.Context, a *protocol.Claiming) (got protocol.Claimed, err error) {
	x := &a.Claim
	if len(a.Gets) != len(x.Tags) || x.Options != (backend.AttachOptions{}) || x.Room != 0 {
		return got, errOutOfRange
	}
	x.Lease = c.leaseOf(a.Secret, 0)
	from, states, err := c.backend.Claim(ctx, *x, backend.Signal(nil))
	if err == nil {
		err = c.checkClaimed(ctx, x, from)
	}
	if err != nil {
		return got, err
	}
	got = protocol.Claimed{Info: from.Info(), States: states}
	got.Info.Queue = from.Settings()
	c.mu.Lock()
	c.leases.claimedGetters = append(c.leases.claimedGetters, from)
	if got.Info.Queue.Inbox.Window != 0 {
		c.inboxes[got.Info.Queue.ID] = from
	}
	c.mu.Unlock()
	for i, g := range a.Gets {
		d, err := c.register(g.Consumer, 0)
		if err != nil {
			return protocol.Claimed{}, err
		}
		d.Consumer = from
		d.leased = from
		d.info = got.Info
		d.pulled = &backend.Ticket{Tag: x.Tags[i], Slot: max(g.Slot, 0)}
		c.mu.Lock()
		d.ready = true
		c.mu.Unlock()
	}
	return got, nil
}

// getters returns the consumers with a lease that are behind the session's calls of Get.
func (c *session) getters() []backend.Leased {
	all := c.leases.getter.Consumers()
	c.mu.Lock()
	defer c.mu.Unlock()
	return append(all, c.leases.claimedGetters...)
}

func (c *session) sync(ctx context.Context, a protocol.Syncing) error {
	if a.Gets == 0 {
		if d := c.find(a.Consumer); d != nil && d.leased != nil {
			return d.leased.Sync(ctx)
		}
		return backend.ErrStaleDelivery
	}
	if !c.holdsLeases() {
		return backend.ErrSessionLost
	}
	for _, from := range c.getters() {
		if from.Info().Queue.ID == a.Gets {
			return from.Sync(ctx) // they all have the same log
		}
	}
	return nil // the queue is gone
}

// holdsLeases reports whether the queues still count the session's consumers as attached. If they may not, because this node has lost
// its own session, it ends the client's. A pong would otherwise renew a lease that has begun to run out in the queues.
func (c *session) holdsLeases() bool {
	all := c.getters()
	c.mu.Lock()
	for _, d := range c.consumers {
		if d.ready && d.leased != nil && (len(all) == 0 || all[len(all)-1] != d.leased) {
			all = append(all, d.leased)
		}
	}
	c.mu.Unlock()
	if slices.ContainsFunc(all, func(from backend.Leased) bool { return !from.Attached() }) {
		c.endCutOff()
		return false
	}
	return true
}

func (c *session) endCutOff() {
	c.end(ending{reason: "the server has lost contact with its queues", orderly: true, keeps: true})
}

// mayRenew reports whether a pong or a welcome may renew the lease of the client.
func (c *session) mayRenew() bool {
	now := c.backend.Identity()
	if change := now.Change(&c.identity); change != "" { // only a relaying server can outlive its data
		c.end(ending{reason: "the server has another broker now: " + change, orderly: true})
		return false
	}
	if c.lostOwned() || c.sendsAway(c.local) {
		c.endCutOff()
		return false
	}
	return c.holdsLeases()
}

// withholdIfCutOff keeps the error of a call from the client if it only means that d has lost its place here. The client then repeats the
// call after its claim, and learns the truth. It returns when the session is over, or the client has cancelled the call.
func (d *consumer) withholdIfCutOff(ctx context.Context, err error) error {
	if err == nil || d.leased == nil || d.leased.Attached() && !d.s.isNodeFailure(err) {
		return err
	}
	return d.s.withhold(ctx, err)
}

// isNodeFailure reports whether err says that this node of a cluster has failed, while its process goes on. Another node can serve the
// client's consumers, so they must not end with that error.
func (c *session) isNodeFailure(err error) bool {
	return errors.Is(err, engine.ErrStorage) && c.backend.Traits().Resumes && !c.backend.Health().Live
}

// withhold ends the session instead of answering a call with err.
func (c *session) withhold(ctx context.Context, err error) error {
	c.endCutOff()
	<-ctx.Done()
	return errtext.Errorf("%w: %w", engine.ErrUnknownOutcome, errors.Join(err, ctx.Err()))
}

// closeGetters is closeConsumers for the consumers behind Get that have a lease.
func (c *session) closeGetters(lost bool) {
	var closing sync.WaitGroup
	for _, from := range c.getters() {
		closing.Go(func() { // concurrently, since each waits for a commit
			switch {
			case c.ending.keeps:
				from.Leave(c.ending.away)
			case lost:
				_ = from.CloseAsFailed()
			default:
				_ = from.Close()
			}
		})
	}
	closing.Wait()
}

// release ends d with its session.
func (d *consumer) release(lost bool) {
	switch {
	case d.leased != nil && d.pulled != nil: // see closeGetters
	case d.leased != nil && (d.s.ending.keeps || d.relayed): // the client of a relaying server outlives that server too
		d.leave(lost || d.s.ending.away)
	default:
		_ = d.close(lost)
	}
}

func (d *consumer) leave(lost bool) {
	d.attaching.Lock()
	defer d.attaching.Unlock()
	d.closed.Store(true)
	d.leased.Leave(lost)
}

// hasMoved reports whether another server has claimed the consumers of a session whose lease is over. They have no deliveries here then.
func (c *session) hasMoved() bool {
	all := c.listConsumers(false)
	return len(all) > 0 && len(c.listConsumers(true)) == 0 && !slices.ContainsFunc(all, func(d *consumer) bool {
		b, _ := d.Backlog(false)
		return d.leased == nil || b.Unacked > 0 || d.hasOverlay.Load()
	})
}
