package client

import (
	"context"
	"math"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// This file implements backend.Leaser, for a server in a process that has joined a shared directory. The consumers of that server's clients
// are attached under the keys that it has chosen, so they can be claimed through any other process of the directory. This process also
// carries them over a change of the owner, as it does its own.

func (c *Client) AttachLeased(
	ctx context.Context, queue string, opts backend.AttachOptions, lease model.ClientLease, to backend.Listener,
) (backend.Consumer, error) {
	return c.attach(ctx, protocol.Attaching{Queue: queue, Options: opts, Lease: lease}, nil, to)
}

func (c *Client) Claim(ctx context.Context, x backend.Claim, to backend.Listener) (backend.Leased, []model.TagState, error) {
	if err := x.Check(); err != nil {
		return nil, nil, err
	}
	if err := c.Await(ctx, false); err != nil {
		return nil, nil, err
	}
	s := c.current()
	switch {
	case s == nil:
		return nil, nil, backend.ErrSessionLost
	case !s.relays || x.Options.Prefetch == 0:
		return nil, nil, engine.ErrNotFound
	}
	d := s.newConsumer(to)
	d.credit = x.Options.Credit != 0
	d.lease = &lease{
		queue: x.Queue, queueID: x.QueueID, options: x.Options, relayed: x.Lease, phase: claiming, until: math.MaxInt64,
		generation: x.Generation, lastTag: x.LastTag, claimedTag: x.LastTag, overlayUnknown: true, aside: x.Room == 0 && !d.credit,
	}
	if d.credit {
		d.lease.prefetch[0] = protocol.Command{Op: protocol.OpSetPrefetch, Number: int64(x.Room)}
	}
	for _, tag := range x.Tags {
		d.lease.ledgers[0].add(backend.Ticket{Tag: tag})
	}
	var states []model.TagState
	err := s.register(d)
	if err == nil {
		states, err = s.claimOnce(ctx, []*consumer{d})
	}
	if err != nil {
		d.end(err)
		s.unregister(d)
		sessionCallAsync(s, protocol.Close, protocol.Closing{Consumer: d.id, Leave: true}) // the claim may have succeeded
		return nil, nil, err
	}
	d.info = backend.ConsumerInfo{ID: model.ConsumerID(d.claimedID.Load()), Queue: d.Settings(), Prefetch: x.Options.Prefetch, Leased: true}
	d.markAttached()
	return d, states, nil
}

// NewGetter returns a getter without leases.
func (c *Client) NewGetter(model.ClientLease) backend.Getter { return relayedGetter{c} }

type relayedGetter struct{ *Client }

func (relayedGetter) Consumers() []backend.Leased { return nil }

func (d *consumer) Sync(ctx context.Context) error {
	return errorOf(consumerCall(ctx, d, protocol.Sync, protocol.Syncing{Consumer: d.id}))
}

func (d *consumer) Attached() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return !isLost(d.why) && !d.expiredLocked()
}

func (d *consumer) Leave(lost bool) {
	_ = d.close(protocol.Closing{Lost: lost, Leave: true}) // after an error the end of the session has the same effect
}
