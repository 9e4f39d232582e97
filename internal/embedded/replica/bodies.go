package replica

import (
	"context"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/outbound"
	"github.com/boursemq/bourse/internal/payload"
)

// Bodies bounds the memory of messages that are on their way to consumers. The replicas of a broker share it.
type Bodies struct {
	sending  outbound.Budget // what servers send to their clients
	fetching outbound.Budget // what guests have asked their hosts for, which bounds the memory of the hosts as well

	aheadLimit int64
	ahead      atomic.Int64 // bytes that guests have got before their consumers read them
}

// Shares of Options.MemoryLimit. They come on top of it, so deliveries never block publishers, nor a backlog deliveries.
const (
	sendingShare  = 4
	fetchingShare = 8
	aheadShare    = 8
)

// Init derives the limits from Options.MemoryLimit.
func (b *Bodies) Init(memoryLimit int64) {
	b.sending.Init(memoryLimit / sendingShare)
	b.fetching.Init(memoryLimit / fetchingShare)
	b.aheadLimit = memoryLimit / aheadShare
}

var _ backend.BodySource = (*Consumer)(nil)

func (c *Consumer) Budget() *outbound.Budget { return &c.env.Bodies.sending }

func (c *Consumer) Reloader(d *backend.Delivery) outbound.Reload {
	return c.of(d.Overlay).Replica.reloader(d.Ref, d.Part, d.Size)
}

// reloader returns a function that reads a body from the log, or gets it from a host.
func (r *Replica) reloader(ref engine.Ref, part uint8, size uint32) outbound.Reload {
	return func() ([]byte, error) {
		var m model.Message
		if moves := r.moves.Load(); !isGuest(moves) {
			_, err := r.read(nil, ref, part, size, &m)
			if err == nil || r.moves.Load() == moves {
				return m.Body, err
			}
		}
		all, err := r.fetch(r.env.Over, []place{{ref, part}}, int64(size))
		if err != nil {
			return nil, err
		}
		_, err = payload.ReadStored(nil, all[0], part, size, &m)
		return m.Body, err
	}
}

// reserve returns when a query may read a message of that size, see outbound.Account.Reserve.
func (r *Replica) reserve(ctx context.Context, size uint32) error {
	if size < outbound.Large {
		return nil
	}
	return outbound.AccountOf(ctx).Reserve(ctx, &r.env.Bodies.sending, size)
}

// guessedBytes is what a guest reserves for the messages of a query, whose sizes only the host knows.
const guessedBytes = 8 << 20

// reserveAtGuest is the reservation for a query that a host answers.
func (r *Replica) reserveAtGuest(ctx context.Context) error {
	if !r.IsGuest() {
		return nil
	}
	return r.reserve(ctx, guessedBytes)
}

// noteBodies passes the large bodies in the result of a query to the account of ctx.
func (r *Replica) noteBodies(ctx context.Context, found ...backend.Browsed) {
	for i := range found {
		if m := &found[i]; len(m.Message.Body) >= outbound.Large {
			outbound.AccountOf(ctx).Note(&r.env.Bodies.sending, m.Message.Body, r.reloader(m.Entry.Ref, m.Entry.Part, m.Entry.Size))
		}
	}
}
