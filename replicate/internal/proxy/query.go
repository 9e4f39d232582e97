package proxy

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// Ask puts a question to the machine of the host, as engine.Asker describes.
func (g *Client) Ask(ctx context.Context, question []byte) ([]byte, error) {
	return g.askHost(ctx, verbAsk, question)
}

// ReadIndex waits until the host has applied all that is committed now.
func (g *Client) ReadIndex(ctx context.Context) error {
	if _, err := g.askHost(ctx, verbCatchUp, nil); err != nil {
		return errHostGone // the log asks again until its own context ends
	}
	return nil
}

func (g *Client) askHost(ctx context.Context, verb byte, question []byte) ([]byte, error) {
	for {
		term := g.log.TermContext() // before the session is read, see openSession
		v := g.session.Load()
		if !g.on.Load() {
			return nil, engine.ErrMoved
		}
		var again <-chan time.Time
		if v != nil {
			answer, err := v.conn.ask(ctx, v.ctx, verb, g.groupID, appendVarints(nil, g.seen.Load()), question)
			if in := wire.NewReader(answer); err == nil {
				g.saw(in.Uvarint())
				if in.Err() == nil && g.stillActive() {
					return in.Rest(), nil
				}
			} else if errors.Is(err, errHostGone) {
				v.cancel()
				g.log.Poke()
			}
			again = time.After(g.env.Timing.RTT)
		}
		select {
		case <-term.Done():
		case <-again:
		case <-g.log.Done():
			return nil, fmt.Errorf("replicate: ask shard %d: %w", g.groupID, bourse.ErrClosed)
		case <-ctx.Done():
			return nil, fmt.Errorf("replicate: ask shard %d: %w: %w", g.groupID, bourse.ErrNoQuorum, ctx.Err())
		}
	}
}

// stillActive reports whether the log is still a proxy. If it has become a host, its replica may be behind an answer that has just come.
func (g *Client) stillActive() bool {
	g.deliverMu.Lock()
	defer g.deliverMu.Unlock()
	return g.on.Load()
}

// Reachable reports whether the client has a host, or is about to need none.
func (g *Client) Reachable() bool { return g.session.Load() != nil || g.takeover.Load() }

// Host returns the current host, once that has a majority.
func (g *Client) Host(ctx context.Context) (engine.Host, error) {
	for {
		if err := g.log.CatchUp(ctx); err != nil { // so that the host has a majority
			return nil, err
		}
		if v := g.session.Load(); v != nil {
			return fixedHost{g.groupID, v.conn}, nil
		}
		if !g.on.Load() {
			return nil, engine.ErrMoved
		}
	}
}

// HostAt returns a node as an engine.Host, or nil if this node exchanges no messages with it.
func (g *Client) HostAt(node uint64) engine.Host {
	if g.env.Peers.View(node).Exchanges() {
		if p := g.conns.connTo(node); p != nil {
			return fixedHost{g.groupID, p}
		}
	}
	return nil
}

// fixedHost stays with a host when the log goes on to another.
type fixedHost struct {
	groupID uint64
	conn    *clientConn
}

func (h fixedHost) Ask(ctx context.Context, question []byte) ([]byte, error) {
	return h.ask(ctx, verbAsk, question)
}

func (h fixedHost) CatchUp(ctx context.Context) error {
	_, err := h.ask(ctx, verbCatchUp, nil)
	return err
}

func (h fixedHost) ask(ctx context.Context, verb byte, question []byte) ([]byte, error) {
	answer, err := h.conn.ask(ctx, h.conn.ctx, verb, h.groupID, appendVarints(nil, 0), question)
	if errors.Is(err, errHostGone) {
		return nil, engine.ErrMoved
	} else if err != nil {
		return nil, fmt.Errorf("replicate: ask shard %d: %w: %w", h.groupID, bourse.ErrNoQuorum, err)
	}
	in := wire.NewReader(answer)
	in.Uvarint() // the commands that it has applied
	return in.Rest(), in.Err()
}
