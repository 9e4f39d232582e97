package proxy

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/wire"
)

// Ask sends a query to the state machine of the host, as logapi.Asker describes.
func (c *Client) Ask(ctx context.Context, query []byte) ([]byte, error) {
	return c.askHost(ctx, verbAsk, query)
}

// ReadIndex waits until the host has applied all that is committed now.
func (c *Client) ReadIndex(ctx context.Context) error {
	if _, err := c.askHost(ctx, verbCatchUp, nil); err != nil {
		return errHostGone // the log asks again until its own context ends
	}
	return nil
}

// quickRetries is how often a request goes to the next host at once.
const quickRetries = 4

// askHost sends a request to the current host, and repeats it with the next host until one answers. It returns logapi.ErrMoved once the
// node's own replica has taken over.
func (c *Client) askHost(ctx context.Context, verb byte, query []byte) ([]byte, error) {
	for refusals := 0; ; {
		term := c.log.TermContext().Done() // taken before the session is read; see openSession
		s := c.session.Load()
		if !c.active.Load() {
			return nil, logapi.ErrMoved
		}
		var again <-chan time.Time
		if s != nil {
			answer, err := s.conn.ask(ctx, s.ctx, verb, c.groupID, wire.AppendUvarints(nil, c.seen.Load()), query)
			if in := wire.NewReader(answer); err == nil {
				c.noteApplied(in.Uvarint())
				if in.Err() == nil && c.stillActive() {
					return in.Rest(), nil
				}
			} else if errors.Is(err, errHostGone) {
				s.cancel()
				c.log.Poke()
				refusals++
			}
			again = time.After(c.env.Timing.RTT)
		}
		// Each refusal ends a session. If all hosts are closing, the next session must last long enough to carry the batches of the log.
		if refusals > quickRetries {
			term = nil
			again = time.After(c.env.Timing.Election())
		}
		select {
		case <-term:
		case <-again:
		case <-c.log.Done():
			return nil, fmt.Errorf("replicate: ask Raft group %d: %w", c.groupID, bourse.ErrClosed)
		case <-ctx.Done():
			return nil, fmt.Errorf("replicate: ask Raft group %d: %w: %w", c.groupID, bourse.ErrNoQuorum, ctx.Err())
		}
	}
}

// stillActive reports whether the log is still a proxy. If the node has become a host meanwhile, its replica may be older than an answer
// that has just arrived, so that answer must not be used.
func (c *Client) stillActive() bool {
	c.deliverMu.Lock()
	defer c.deliverMu.Unlock()
	return c.active.Load()
}

// Reachable reports whether the client has a host, or the node's own replica is about to take over.
func (c *Client) Reachable() bool { return c.session.Load() != nil || c.takeover.Load() }

// Host returns the current host, once that has a majority.
func (c *Client) Host(ctx context.Context) (logapi.Host, error) {
	for {
		if err := c.log.CatchUp(ctx); err != nil { // so that the host has a majority
			return nil, err
		}
		if s := c.session.Load(); s != nil {
			return fixedHost{c.groupID, s.conn}, nil
		}
		if !c.active.Load() {
			return nil, logapi.ErrMoved
		}
	}
}

// HostAt returns a node as an logapi.Host, or nil if this node exchanges no messages with it.
func (c *Client) HostAt(node uint64) logapi.Host {
	if c.env.Peers.View(node).Serves() {
		if conn := c.pool.connTo(node); conn != nil {
			return fixedHost{c.groupID, conn}
		}
	}
	return nil
}

// fixedHost is an logapi.Host that stays with one node, even when the client changes to another host.
type fixedHost struct {
	groupID uint64
	conn    *clientConn
}

func (h fixedHost) Ask(ctx context.Context, query []byte) ([]byte, error) {
	return h.ask(ctx, verbAsk, query)
}

func (h fixedHost) CatchUp(ctx context.Context) error {
	_, err := h.ask(ctx, verbCatchUp, nil)
	return err
}

func (h fixedHost) ask(ctx context.Context, verb byte, query []byte) ([]byte, error) {
	answer, err := h.conn.ask(ctx, h.conn.ctx, verb, h.groupID, wire.AppendUvarints(nil, 0), query)
	if errors.Is(err, errHostGone) {
		return nil, logapi.ErrMoved
	} else if err != nil {
		return nil, fmt.Errorf("replicate: ask Raft group %d: %w: %w", h.groupID, bourse.ErrNoQuorum, err)
	}
	in := wire.NewReader(answer)
	in.Uvarint() // skip the number of commands that the host has applied
	return in.Rest(), in.Err()
}
