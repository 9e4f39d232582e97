package bourse

import (
	"context"
	"time"

	"github.com/boursemq/bourse/internal/backend"
)

// ClientStats describes a process that uses this broker through package remote.
type ClientStats struct {
	ID      string // of its session, for Broker.Disconnect
	Name    string // from its token or certificate; empty on a Unix socket
	Address string // of its last connection; empty on a Unix socket

	// Program, Host and PID are what the client says about itself, and are not verified.
	Program, Host string
	PID           int

	Since     time.Time // start of the session
	Connected bool      // false while the server waits for it to reconnect, until its lease ends

	TokenExpires   time.Time // when the session ends, unless the client renews its token; zero if it has no token that expires
	PreviousSecret bool      // its token is from remote.ServerOptions.PreviousSecret, so removing that would lock it out

	Published, Delivered uint64 // messages confirmed to it and delivered to it in this session
	Pending              int    // its unconfirmed publishes
	Consumers            []ClientConsumer
	AwaitedQueues        []string // that its calls of Work wait for, sorted; see WorkOptions.WaitForQueue
}

// ClientConsumer is a consumer of a client: a Subscription, or one queue or shard of a Work.
type ClientConsumer struct {
	ID                string // as in ConsumerStats and Browsed.Holder
	Queue             string
	Prefetch, Unacked int
}

func clientStatsOf(c *backend.ClientStats) ClientStats {
	return ClientStats{
		ID: c.ID, Name: c.Name, Address: c.Address, Program: c.Program, Host: c.Host, PID: c.PID, Since: c.Since, Connected: c.Connected,
		Published: c.Published, Delivered: c.Delivered, Pending: c.Pending, TokenExpires: c.TokenExpires, PreviousSecret: c.PreviousSecret,
		AwaitedQueues: c.AwaitedQueues,
		Consumers:     convertEach(c.Consumers, func(c *backend.ClientConsumer) ClientConsumer { return ClientConsumer(*c) }),
	}
}

// Disconnect ends the session of the client with that ClientStats.ID. Its handlers are cancelled, and its unacked messages are requeued
// without counting a failure. The client reconnects by itself; to keep it out, refuse it in remote.ServerOptions.Authorize.
//
// The error is ErrNotFound if there is no such client. A cluster node knows only the clients that are connected to it.
func (b *Broker) Disconnect(ctx context.Context, id string) error {
	if err := b.backend.Disconnect(ctx, id); err != nil {
		return errorf("disconnect client %.255q: %w", id, err)
	}
	return nil
}
