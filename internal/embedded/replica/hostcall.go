package replica

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/wire"
)

// A guest has no state to read. So whatever reads the machine of a queue for a caller is a question, which runs here or at a host. Nodes of
// different releases ask each other, so the rules of package remote's calls apply: names stay, and fields may be added.

// question is a function of a replica that has the state. It must be idempotent.
type question[A, R any] struct {
	name string
	run  func(r *Replica, ctx context.Context, a A) (R, error)
}

type none struct{}

// reply is the result of a question on its way to the guest.
type reply[R any] struct {
	Result R
	Err    error
}

// answerers has the host's side of each question, by name.
var answerers = map[string]func(r *Replica, ctx context.Context, arguments []byte) []byte{}

func newQuestion[A, R any](name string, run func(*Replica, context.Context, A) (R, error)) question[A, R] {
	answerers[name] = func(r *Replica, ctx context.Context, arguments []byte) []byte {
		in := wire.NewReader(arguments)
		var out reply[R]
		a, err := codec.Read[A](&in)
		out.Err = err
		if err == nil {
			out.Result, out.Err = run(r, ctx, a)
		}
		return codec.Append(nil, out)
	}
	return question[A, R]{name, run}
}

// ask returns the answer of this replica, or of a host. It asks again if the replica comes or goes meanwhile.
func (q question[A, R]) ask(ctx context.Context, r *Replica, a A) (result R, err error) {
	for {
		moves := r.moves.Load()
		if isGuest(moves) {
			log, _ := r.Log.(engine.Asker) // only such a log calls Visit
			result, err = q.askHost(ctx, r, log, a)
			if errors.Is(err, engine.ErrMoved) {
				continue
			}
			return result, r.OrGone(err)
		}
		result, err = q.run(r, ctx, a)
		if r.moves.Load() == moves {
			return result, err
		}
	}
}

func (q question[A, R]) askHost(ctx context.Context, r *Replica, host engine.Host, a A) (result R, _ error) {
	answer, err := host.Ask(r.env.Guard.Shield(ctx), codec.Append(wire.AppendString(nil, q.name), a))
	if err != nil {
		return result, err
	}
	in := wire.NewReader(answer)
	out, err := codec.Read[reply[R]](&in)
	if err != nil {
		return result, errtext.Errorf("the answer of another node to %q: %w", q.name, err)
	}
	return out.Result, out.Err
}

// glanceLimit is how long a call that has no context waits for a host.
const glanceLimit = 2 * time.Second

// glance is ask for a caller that can do without the answer.
func (q question[A, R]) glance(r *Replica, a A) (result R, ok bool) {
	ctx := r.env.Over
	if log, _ := r.Log.(engine.Asker); r.IsGuest() {
		if !log.Reachable() {
			return result, false
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
		defer r.env.Clock.AfterFunc(glanceLimit, cancel)()
	}
	result, err := q.ask(ctx, r, a)
	return result, err == nil
}

// Answer implements engine.Sharer.
func (r *Replica) Answer(ctx context.Context, question []byte) ([]byte, error) {
	in, moves := wire.NewReader(question), r.moves.Load()
	name := in.String()
	answer, known := answerers[name]
	if !known {
		return codec.Append(nil, reply[none]{Err: errtext.Errorf("%w: the node that stores the queue does not know the call %.64q",
			engine.ErrOldMember, name)}), nil
	}
	if !r.hosts(moves) {
		return nil, engine.ErrMoved
	}
	out := answer(r, ctx, in.Rest())
	if !r.hosts(moves) { // the answer may come from an empty machine, or be the ErrClosed of this node
		return nil, engine.ErrMoved
	}
	return out, nil
}

// hosts reports whether the replica is open, and has had the state ever since Replica.moves had this value.
func (r *Replica) hosts(moves uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.Log != nil && !r.closing && !r.env.Closing.Load() && !isGuest(moves) && r.moves.Load() == moves
}

// condition is what a caller of await waits for.
type condition struct {
	holds func(*machine.Machine) bool
	met   chan struct{}
}

// await returns nil when holds, which runs under the lock after each Apply, has returned true, or when the replica has moved or closes.
func (r *Replica) await(ctx context.Context, holds func(*machine.Machine) bool) error {
	c := &condition{holds, make(chan struct{})}
	r.mu.Lock()
	r.conditions = append(r.conditions, c)
	r.checkConditionsLocked()
	r.mu.Unlock()
	select {
	case <-c.met:
		return nil
	case <-ctx.Done():
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.conditions = slices.DeleteFunc(r.conditions, func(other *condition) bool { return other == c })
	return ctx.Err()
}

func (r *Replica) checkConditionsLocked() {
	r.conditions = slices.DeleteFunc(r.conditions, func(c *condition) bool {
		met := r.closing || r.IsGuest() || c.holds(r.m)
		if met {
			close(c.met)
		}
		return met
	})
}
