package replicate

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
func (g *guest) Ask(ctx context.Context, question []byte) ([]byte, error) {
	return g.askHost(ctx, verbAsk, question)
}

// readIndex waits until the host has applied all that is committed now.
func (g *guest) readIndex(ctx context.Context) error {
	if _, err := g.askHost(ctx, verbCatchUp, nil); err != nil {
		return errHostGone // the log asks again until its own context ends
	}
	return nil
}

func (g *guest) askHost(ctx context.Context, verb byte, question []byte) ([]byte, error) {
	for {
		term := g.log.termContext() // before the session is read, see visitHost
		v := g.visit.Load()
		if !g.on.Load() {
			return nil, engine.ErrMoved
		}
		var again <-chan time.Time
		if v != nil {
			answer, err := v.via.ask(ctx, v.over, verb, g.groupID, appendVarints(nil, g.seen.Load()), question)
			if in := wire.NewReader(answer); err == nil {
				g.saw(in.Uvarint())
				if in.Err() == nil && g.mayTell() {
					return in.Rest(), nil
				}
			} else if errors.Is(err, errHostGone) {
				v.end()
				g.log.poke()
			}
			again = time.After(g.env.Timing.RTT)
		}
		select {
		case <-term.Done():
		case <-again:
		case <-g.log.done():
			return nil, fmt.Errorf("replicate: ask shard %d: %w", g.groupID, bourse.ErrClosed)
		case <-ctx.Done():
			return nil, fmt.Errorf("replicate: ask shard %d: %w: %w", g.groupID, bourse.ErrNoQuorum, ctx.Err())
		}
	}
}

// mayTell reports whether the log is still a guest. If it has become a host, its replica may be behind an answer that has just come.
func (g *guest) mayTell() bool {
	g.telling.Lock()
	defer g.telling.Unlock()
	return g.on.Load()
}

// Reachable reports whether the client has a host, or is about to need none.
func (g *guest) Reachable() bool { return g.visit.Load() != nil || g.settling.Load() }

// Host returns the current host, once that has a majority.
func (g *guest) Host(ctx context.Context) (engine.Host, error) {
	for {
		if err := g.log.CatchUp(ctx); err != nil { // so that the host has a majority
			return nil, err
		}
		if v := g.visit.Load(); v != nil {
			return oneHost{g.groupID, v.via}, nil
		}
		if !g.on.Load() {
			return nil, engine.ErrMoved
		}
	}
}

// hostAt returns a node as an engine.Host, or nil if this node exchanges no messages with it.
func (g *guest) hostAt(node uint64) engine.Host {
	if g.env.Peers.view(node).exchanges() {
		if p := g.conns.passageTo(node); p != nil {
			return oneHost{g.groupID, p}
		}
	}
	return nil
}

// oneHost stays with a host when the log goes on to another.
type oneHost struct {
	groupID uint64
	via     *passage
}

func (h oneHost) Ask(ctx context.Context, question []byte) ([]byte, error) {
	return h.ask(ctx, verbAsk, question)
}

func (h oneHost) CatchUp(ctx context.Context) error {
	_, err := h.ask(ctx, verbCatchUp, nil)
	return err
}

func (h oneHost) ask(ctx context.Context, verb byte, question []byte) ([]byte, error) {
	answer, err := h.via.ask(ctx, h.via.over, verb, h.groupID, appendVarints(nil, 0), question)
	if errors.Is(err, errHostGone) {
		return nil, engine.ErrMoved
	} else if err != nil {
		return nil, fmt.Errorf("replicate: ask shard %d: %w: %w", h.groupID, bourse.ErrNoQuorum, err)
	}
	in := wire.NewReader(answer)
	in.Uvarint() // the commands that it has applied
	return in.Rest(), in.Err()
}
