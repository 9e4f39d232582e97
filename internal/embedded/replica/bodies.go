package replica

import (
	"context"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/consumer"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/outbound"
	"github.com/boursemq/bourse/internal/payload"
)

// bodyReader keeps large message bodies within the budgets of brokerenv.Bodies, and fetches the bodies that a proxy needs from a host.
type bodyReader struct{ core }

func bodiesOf(r *Replica) *bodyReader { return &r.bodies }

var callMessages = newHostCall("messages", bodiesOf, (*bodyReader).readStored)

// readStored returns messages as the log stores them. It fails only if the first cannot be read. Any later one that cannot is left empty.
func (b *bodyReader) readStored(_ context.Context, places []consumer.Place) (all [][]byte, _ error) {
	for _, p := range places {
		stored, err := b.log.Reader().AppendStored(nil, p.Ref, p.Part)
		if err != nil && all == nil {
			return nil, err
		}
		all = append(all, stored)
	}
	return all, nil
}

// fetchTimeout limits fetch. The context of the user's call that reads the message does not reach it.
const fetchTimeout = 5 * hostCallTimeout

// fetch calls readStored at a host. bytes is about the size of the messages together.
func (b *bodyReader) fetch(ctx context.Context, places []consumer.Place, bytes int64) ([][]byte, error) {
	if bytes >= outbound.Large {
		room, err := b.env.Bodies.Fetching.Reserve(ctx, bytes)
		if err != nil {
			return nil, err
		}
		defer room.Release()
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer b.env.Clock.AfterFunc(fetchTimeout, cancel)()
	return callMessages.do(ctx, b, places)
}

// fetchFromLeader calls readStored at the leader, if that is another node.
func (b *bodyReader) fetchFromLeader(p consumer.Place, size uint32, limit time.Duration) (stored []byte, ok bool) {
	var leader logapi.Host
	if hosts := b.log.Hosts; hosts != nil {
		leader = hosts.Leader()
	}
	if leader == nil || limit <= 0 {
		return nil, false
	}
	ctx, cancel := context.WithCancel(b.env.Running)
	defer cancel()
	defer b.env.Clock.AfterFunc(min(limit, fetchTimeout), cancel)()
	if size >= outbound.Large {
		room, err := b.env.Bodies.Fetching.Reserve(ctx, int64(size))
		if err != nil {
			return nil, false
		}
		defer room.Release()
	}
	all, err := callMessages.send(ctx, b.env, leader, []consumer.Place{p})
	if err != nil || len(all) == 0 {
		return nil, false
	}
	return all[0], true
}

// reloader returns a function that reads a body again, from the log or from a host.
func (b *bodyReader) reloader(ref logapi.Ref, part uint8, size uint32) outbound.Reload {
	place := consumer.Place{Ref: ref, Part: part}
	return func() ([]byte, error) {
		var m model.Message
		decode := func(stored []byte) ([]byte, error) {
			_, err := payload.ReadStored(nil, stored, part, size, &m)
			return m.Body, err
		}
		if role := b.state.Role(); !role.IsProxy() {
			_, err := b.log.ReadMessage(nil, ref, part, size, &m)
			if err == nil {
				return m.Body, nil
			}
			if b.state.Role() == role {
				if stored, ok := b.fetchFromLeader(place, size, fetchTimeout); ok {
					return decode(stored)
				}
				return nil, err
			}
		}
		all, err := b.fetch(b.env.Running, []consumer.Place{place}, int64(size))
		if err != nil {
			return nil, err
		}
		return decode(all[0])
	}
}

// reserve returns when a query may read a message of that size, see outbound.Account.Reserve.
func (b *bodyReader) reserve(ctx context.Context, size uint32) error {
	if size < outbound.Large {
		return nil
	}
	return outbound.AccountOf(ctx).Reserve(ctx, &b.env.Bodies.Sending, size)
}

// proxyReserveBytes is what a proxy reserves for the messages of a query. It has to guess, since only the host knows their sizes.
const proxyReserveBytes = 8 << 20

// reserveAtProxy is reserve for a query that a host will answer. On a host it does nothing.
func (b *bodyReader) reserveAtProxy(ctx context.Context) error {
	if !b.state.IsProxy() {
		return nil
	}
	return b.reserve(ctx, proxyReserveBytes)
}

// addToAccount passes the large bodies in the result of a query to the outbound.Account of ctx.
func (b *bodyReader) addToAccount(ctx context.Context, found ...backend.Browsed) {
	for i := range found {
		if m := &found[i]; len(m.Message.Body) >= outbound.Large {
			outbound.AccountOf(ctx).Note(&b.env.Bodies.Sending, m.Message.Body, b.reloader(m.Entry.Ref, m.Entry.Part, m.Entry.Size))
		}
	}
}
