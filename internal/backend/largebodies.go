package backend

import (
	"context"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/outbound"
)

// BodySource is implemented by a Consumer that reads its messages from a log, and not from a connection. A server can drop their bodies
// and read them again.
type BodySource interface {
	// Budget returns the budget that all servers of the broker share.
	Budget() *outbound.Budget
	// Reloader returns a function that reads the body of d. It settles nothing, and works for as long as the log has the message.
	Reloader(d *Delivery) outbound.Reload
}

// Fetcher is implemented by a Consumer whose Read may have to wait for another node.
type Fetcher interface {
	// AwaitMessage returns nil when Read of a taken delivery would not wait for that. The error is that of ctx.
	AwaitMessage(ctx context.Context, d *Delivery) error
}

// AwaitMessage is that of a Fetcher, and returns nil for any other consumer.
func AwaitMessage(ctx context.Context, c Consumer, d *Delivery) error {
	if fetcher, ok := c.(Fetcher); ok {
		return fetcher.AwaitMessage(ctx, d)
	}
	return nil
}

// ReserveBody waits until the outbound.Account of ctx, if there is one, may read a delivery of c. The error is that of ctx.
func ReserveBody(ctx context.Context, c Consumer, d *Delivery) error {
	source, ok := c.(BodySource)
	if !ok || d.Size < outbound.Large {
		return nil
	}
	account := outbound.AccountOf(ctx)
	account.Release() // anything that it holds is for a delivery that has ended before it was read
	return account.Reserve(ctx, source.Budget(), d.Size)
}

// NoteBody passes the body that was read after ReserveBody to the account.
func NoteBody(ctx context.Context, c Consumer, d *Delivery, body []byte) {
	if source, ok := c.(BodySource); ok && len(body) >= outbound.Large {
		outbound.AccountOf(ctx).Note(source.Budget(), body, source.Reloader(d))
	}
}

// ReadPulled calls read for the delivery that Source.Get has returned, between ReserveBody and NoteBody. If ctx ends first, it requeues the
// delivery.
func ReadPulled(ctx context.Context, c Consumer, d *Delivery, read func() (body []byte, err error)) error {
	err := ReserveBody(ctx, c, d)
	if err == nil {
		err = AwaitMessage(ctx, c, d)
	}
	if err != nil {
		// After an error it is requeued at its deadline, or with the session.
		_, _ = c.Settle(context.Background(), Settlement{Ticket: d.Ticket, Verdict: model.SettleRelease})
		return err
	}
	body, err := read()
	NoteBody(ctx, c, d, body)
	return err
}
