package client

import (
	"context"
	"errors"
	"io"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// Purge may be resent and run twice, which has the effect of one purge at the later time. Only the returned count is then too low.
func (c *Client) Purge(ctx context.Context, queue string) (int, error) {
	return change(ctx, c, protocol.Purge, protocol.Queue{Queue: queue})
}

func (c *Client) Pause(ctx context.Context, queue string, paused bool) error {
	return errorOf(change(ctx, c, protocol.Pause, protocol.Pausing{Queue: queue, Paused: paused}))
}

func (c *Client) ControlSchedule(ctx context.Context, to model.ScheduleChange) error {
	if bad := to.Validate(); bad != nil {
		return bad
	}
	return errorOf(change(ctx, c, protocol.ControlSchedule, to))
}

func (c *Client) Declare(ctx context.Context, ds []model.Declaration) error {
	return c.schedules.declared(errorOf(declare(ctx, c, protocol.Declare, ds, declarations)), ds...)
}

func (c *Client) Check(ctx context.Context, ds []model.Declaration) error {
	return errorOf(declare(ctx, c, protocol.Check, ds, declarations))
}

func (c *Client) Update(ctx context.Context, d model.Declaration) error {
	return c.schedules.declared(errorOf(declare(ctx, c, protocol.Update, []model.Declaration{d}, declarations)), d)
}

func (c *Client) Reconcile(ctx context.Context, opts backend.ReconcileOptions, ds []model.Declaration) (model.Reconciled, error) {
	done, err := declare(ctx, c, protocol.Reconcile, ds, func(all []model.Declaration) protocol.Reconciling {
		return protocol.Reconciling{All: all, Options: opts}
	})
	return done, c.schedules.declared(err, ds...)
}

func (c *Client) NeedSafeDefaults(ctx context.Context) error {
	return errorOf(query(ctx, c, protocol.NeedSafeDefaults, protocol.None{}))
}

func (c *Client) Delete(ctx context.Context, only model.RemoveOnly, ds []model.Declaration) error {
	for i, d := range ds {
		ds[i] = model.Identity(d) // its other fields are not validated, and may have no encoding
	}
	return errorOf(change(ctx, c, protocol.Delete, protocol.Deleting{All: ds, Only: only}))
}

func (c *Client) Change(ctx context.Context, l backend.Locator, what backend.Change) error {
	origin := takeOrigin(&l.Origin)
	call := protocol.Change
	if what.What == model.ChangeReschedule {
		call = protocol.Reschedule
	}
	r := newCall(call, protocol.Changing{Locator: l, Change: what})
	r.origin = origin
	return errorOf(exchange[protocol.None](ctx, c, r, nil))
}

func (c *Client) Replace(ctx context.Context, rev backend.Revision) (bool, error) {
	m := &rev.Message
	if err := m.Check(int(c.maxBodyBytes.Load()), c.Clock); err != nil {
		return false, err
	}
	content := model.Message{Body: m.Body, Headers: m.Headers, Timestamp: m.Timestamp}
	origin := takeOrigin(&rev.Locator.Origin)
	r := newCall(protocol.Replace, protocol.Replacing{Locator: rev.Locator, Ref: rev.Ref, Message: content})
	r.origin = origin
	replaced, err := exchange[bool](ctx, c, r, nil)
	if err == nil && !replaced && !r.unknownSince.IsZero() { // a resent call may have seen its own change, which must not be applied twice
		err = backend.UnknownOutcome(protocol.ErrDisconnected)
	}
	return replaced, err
}

func (c *Client) Replay(ctx context.Context, moves []backend.Revision) ([]backend.ReplayOutcome, error) {
	outcomes := make([]backend.ReplayOutcome, len(moves))
	for done, limit := 0, protocol.MaxMoves; done < len(moves); { // one call at a time, to keep their order
		some := moves[done:min(done+limit, len(moves))]
		var a protocol.Replaying
		var origin uint64 // they come from one Browse
		for i := range some {
			a.Moves = append(a.Moves, some[i].Locator)
			origin = takeOrigin(&a.Moves[i].Origin)
		}
		r := newCall(protocol.Replay, a)
		r.origin = origin
		got, err := exchange[[]backend.ReplayOutcome](ctx, c, r, nil)
		// A feature could not tell the limit, since a call may be resent to another server.
		if invalid, ok := errors.AsType[*engine.InvalidError](err); ok && invalid.Field == "Moves" && len(some) > protocol.BaselineMoves {
			limit = protocol.BaselineMoves
			continue
		}
		copy(outcomes[done:done+len(some)], got)
		if err != nil {
			return outcomes, err
		}
		done += len(some)
	}
	return outcomes, nil
}

func (c *Client) Compact(ctx context.Context) error {
	return errorOf(change(ctx, c, protocol.Compact, protocol.None{}))
}

func (c *Client) Disconnect(ctx context.Context, client string) error {
	if c.servers.Disconnect(client) {
		return nil
	}
	return errorOf(change(ctx, c, protocol.Disconnect, protocol.Client{ID: client}))
}

func (c *Client) RemoveNode(ctx context.Context, node uint64) error {
	return errorOf(change(ctx, c, protocol.RemoveNode, protocol.Node{Node: node}))
}

func (c *Client) Rebalance(ctx context.Context, replicas int) error {
	return errorOf(change(ctx, c, protocol.Rebalance, protocol.Placing{Replicas: replicas}))
}

func (c *Client) PauseMoves(ctx context.Context, paused bool) error {
	return errorOf(change(ctx, c, protocol.PauseMoves, protocol.Placing{Paused: paused}))
}

func (c *Client) CancelRemoval(ctx context.Context, node uint64) error {
	return errorOf(change(ctx, c, protocol.CancelRemoval, protocol.Node{Node: node}))
}

func (c *Client) PlanRevival(ctx context.Context, queue string) (engine.RevivalPlan, error) {
	return query(ctx, c, protocol.PlanRevival, protocol.Reviving{Queue: queue})
}

func (c *Client) Revive(ctx context.Context, queue, planID string) error {
	return errorOf(change(ctx, c, protocol.Revive, protocol.Reviving{Queue: queue, Plan: planID}))
}

func (c *Client) SetVoters(ctx context.Context, voters int) error {
	return errorOf(change(ctx, c, protocol.SetVoters, protocol.Voters{Voters: voters}))
}

// Backup writes a backup to w. If the session is lost, it starts again in a new session, but only if it has written nothing yet.
func (c *Client) Backup(ctx context.Context, w io.Writer) error {
	return c.inSession(ctx, func(s *session) (again bool, err error) {
		a := protocol.BackupPiece{Backup: c.consumerIDs.Add(1), First: true}
		for ; ; a.First = false {
			piece, err := sessionCall(ctx, s, protocol.Backup, a)
			if err == nil && len(piece) == 0 {
				return false, nil
			} else if err == nil {
				a.First = false
				_, err = w.Write(piece)
			}
			if err != nil {
				sessionCallAsync(s, protocol.Backup, protocol.BackupPiece{Backup: a.Backup, Abort: true})
				return a.First, err
			}
		}
	})
}

func (c *Client) Resolve(ctx context.Context, queue string) (names []string, err error) {
	err = c.retryWhileRefused(ctx, func() (err error) {
		names, err = c.resolve(ctx, protocol.Resolving{Queue: queue})
		return err
	})
	return names, err
}

func (c *Client) resolve(ctx context.Context, args protocol.Resolving) ([]string, error) {
	r := newCall(protocol.Resolve, args)
	r.query = true
	r.share = consuming // every Work starts with this call
	return exchange[[]string](ctx, c, r, nil)
}

func (c *Client) FindInbox(ctx context.Context, queue string) (model.QueueID, int, error) {
	in, err := query(ctx, c, protocol.FindInbox, protocol.Queue{Queue: queue})
	return in.First, in.Count, err
}

func (c *Client) Browse(ctx context.Context, r backend.BrowseRequest, page []backend.Browsed) ([]backend.Browsed, backend.Cursor, error) {
	from := takeOrigin(&r.Cursor.Origin)
	got, origin, err := locate(ctx, c, protocol.Browse, r, from)
	if errors.Is(err, protocol.ErrUnsupported) && r.Wanted.Narrows() { // a server of a4fbc666 refuses the field
		r.Wanted = backend.Wanted{}
		got, origin, err = locate(ctx, c, protocol.Browse, r, from)
	}
	setOrigin(got.Messages, origin)
	got.Next.Origin = origin
	return append(page, got.Messages...), got.Next, err
}

func (c *Client) Peek(ctx context.Context, l backend.Locator) (backend.Browsed, error) {
	from := takeOrigin(&l.Origin)
	got, origin, err := locate(ctx, c, protocol.Peek, l, from)
	got.Origin = origin
	return got, err
}

func (c *Client) Mark(ctx context.Context, queue string) (backend.Mark, error) {
	return query(ctx, c, protocol.Mark, protocol.Queue{Queue: queue})
}

func (c *Client) Arrivals(ctx context.Context, queue, after string, limit int) (backend.Arrivals, error) {
	got, origin, err := locate(ctx, c, protocol.Arrivals, protocol.Following{Queue: queue, After: after, Limit: limit}, 0)
	setOrigin(got.Messages, origin)
	return got, err
}

func (c *Client) Track(ctx context.Context, queue, id string, durable bool) (backend.Tracked, error) {
	got, origin, err := locate(ctx, c, protocol.Track, protocol.Tracking{Queue: queue, ID: id, Durable: durable}, 0)
	got.Origin = origin
	return got, err
}
