package client

import (
	"context"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func (c *Client) SearchJobs(ctx context.Context, s backend.JobSearch) (backend.FoundJobs, error) {
	from := takeOrigin(&s.Cursor.Origin)
	found, origin, err := locate(ctx, c, protocol.SearchJobs, s, from)
	for i := range found.Jobs {
		found.Jobs[i].Origin = origin
	}
	return found, err
}

func (c *Client) EraseHistory(ctx context.Context, e backend.Erasure) error {
	_, err := change(ctx, c, protocol.EraseHistory, e)
	return err
}

func (d *consumer) JournalValue(ctx context.Context, t backend.Ticket, handle string) (string, error) {
	return deliveryQuery(ctx, d, t, protocol.JournalValue, protocol.Fetching{Consumer: d.id, Ticket: t, Handle: handle})
}
