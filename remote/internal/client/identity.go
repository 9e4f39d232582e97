package client

import (
	"context"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// knownBroker is what a client knows of the broker behind its servers. Client.mu guards it.
//
// Another broker has the same queue ids and sequence numbers for other messages. So locators, cursors and the calls that change or await
// something carry an origin, and are not sent to a broker with another one.
type knownBroker struct {
	identity backend.Identity
	// origin has 32 bits of Identity.ID, by which it can be checked in any process, and 32 bits of the first run that this client has seen
	// of the data. It is 0 until a server has told its identity.
	origin  uint64
	retired map[uint64]bool // the earlier values of origin
	change  error           // the last one; nil: there was none
}

// meet records the identity of a server with which a session is about to begin. If that has another broker, it ends all that the client
// holds of the earlier one.
func (c *Client) meet(now *backend.Identity, server string) {
	if now.ID == 0 {
		return
	}
	c.mu.Lock()
	k := &c.broker
	var change error
	if how := now.Change(&k.identity); how != "" {
		change = errtext.Errorf("%w answers since %s: %s", backend.ErrOtherBroker, time.Now().UTC().Format(time.RFC3339), how)
		k.change = change
		k.retired[k.origin] = true
	}
	if change != nil || k.origin == 0 {
		k.origin = now.ID<<32 | uint64(uint32(now.Run.ID)) | 1
		delete(k.retired, k.origin) // a cluster has no runs, and may come back
	}
	k.identity = *now
	old := c.session
	c.mu.Unlock()
	if change != nil {
		c.Log.Error("the server has another broker than before, so the earlier jobs may be gone", "server", server, "err", change)
		c.topology.last.Store(nil)
		c.drop(old, ending{cause: change})
		c.forgetCarried(change)
	}
}

// checkLocked returns an error unless origin is 0 or that of the present broker.
func (k *knownBroker) checkLocked(origin uint64) error {
	switch {
	case origin == 0 || k.origin == 0 || origin>>32 == k.origin>>32 && !k.retired[origin]:
		return nil
	case k.change != nil:
		return errtext.Errorf("it was meant for the earlier data, and %w", k.change)
	}
	return errtext.Errorf("the locator is from %w", backend.ErrOtherBroker)
}

func (c *Client) checkOrigin(origin uint64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.broker.checkLocked(origin)
}

// concernsData reports whether r was made with the present content of the broker in mind. A publish and a declaration were not: they hold
// only what the program has put into them, and it wants them stored at this address.
func (r *request) concernsData() bool {
	switch r.class {
	case calling:
		return !r.query && r.call != protocol.Declare.Name
	case watching:
		return r.call == protocol.Watch.Name || r.call == protocol.WaitFlow.Name || r.call == protocol.AwaitStepRoom.Name
	}
	return false
}

func (c *Client) Identity() backend.Identity {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.broker.identity
}

func (c *Client) KeepOrigin(ctx context.Context) error {
	return errorOf(change(ctx, c, protocol.KeepOrigin, protocol.None{}))
}

func (c *Client) Uploads(ctx context.Context) (backend.Uploads, error) {
	return query(ctx, c, protocol.Uploads, protocol.None{})
}

// locate makes a query whose arguments have the origin from, or 0. It also returns the origin of the result.
func locate[A, R any](ctx context.Context, c *Client, call protocol.Call[A, R], args A, from uint64) (_ R, origin uint64, _ error) {
	r := newCall(call, args)
	r.query = true
	r.origin = from
	result, err := exchange[R](ctx, c, r, nil)
	if err != nil {
		return result, 0, err
	}
	return result, r.origin, nil
}

// takeOrigin removes the origin from an argument, since only clients know that field.
func takeOrigin(field *uint64) uint64 {
	origin := *field
	*field = 0
	return origin
}

func setOrigin(all []backend.Browsed, origin uint64) {
	for i := range all {
		all[i].Origin = origin
	}
}
