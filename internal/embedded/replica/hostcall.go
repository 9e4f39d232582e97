package replica

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/wire"
)

// A proxy has no state to read. So every method that reads the machine for a caller is a host call: it runs on this node if the replica is
// a host, and is sent to a host otherwise. Package engine calls that a question.
//
// Nodes of different releases call each other, and package codec encodes fields by name. So the name of a call, and the names of the fields
// in its argument and its result, must never change. Fields may be added. testdata/hostcalls.txt lists them all.

// hostCall is a method of the part P that takes an A and returns an R. It must be idempotent, since a proxy repeats it if its host fails.
type hostCall[P part, A, R any] struct {
	name  string
	local func(P, context.Context, A) (R, error)
}

// part is a pointer to a part of a replica that embeds core.
type part interface{ replicaCore() *core }

func (c *core) replicaCore() *core { return c }

// none is the argument or the result of a call that has none.
type none struct{}

// reply is what a host sends back.
type reply[R any] struct {
	Result R
	Err    error
}

// hostCallHandlers has the host's side of each call, by name.
var hostCallHandlers = map[string]func(r *Replica, ctx context.Context, argument []byte) []byte{}

// newHostCall registers a call. partOf finds the part on which a host runs it.
func newHostCall[P part, A, R any](name string, partOf func(*Replica) P, local func(P, context.Context, A) (R, error)) hostCall[P, A, R] {
	hostCallHandlers[name] = func(r *Replica, ctx context.Context, argument []byte) []byte {
		in := wire.NewReader(argument)
		a, err := codec.Read[A](&in)
		out := reply[R]{Err: err}
		if err == nil {
			out.Result, out.Err = local(partOf(r), ctx, a)
		}
		return codec.Append(nil, out)
	}
	return hostCall[P, A, R]{name, local}
}

// do runs the call here or at a host. It starts again if the replica changes its role meanwhile.
func (call hostCall[P, A, R]) do(ctx context.Context, p P, a A) (result R, err error) {
	c := p.replicaCore()
	for {
		role := c.state.Role()
		if role.IsProxy() {
			result, err = call.send(ctx, c.env, c.log.Hosts, a)
			if errors.Is(err, logapi.ErrMoved) {
				continue
			}
			return result, c.log.OrGone(err)
		}
		result, err = call.local(p, ctx, a)
		if c.state.Role() == role {
			return result, err
		}
	}
}

// send runs the call at host.
func (call hostCall[P, A, R]) send(ctx context.Context, env *Env, host logapi.Host, a A) (result R, _ error) {
	encoded, err := host.Ask(env.Guard.Shield(ctx), codec.Append(wire.AppendString(nil, call.name), a))
	if err != nil {
		return result, err
	}
	in := wire.NewReader(encoded)
	out, err := codec.Read[reply[R]](&in)
	if err != nil {
		return result, errtext.Errorf("the answer of another node to %q: %w", call.name, err)
	}
	return out.Result, out.Err
}

// hostCallTimeout is how long a call without a context waits for a host.
const hostCallTimeout = 2 * time.Second

// try is do for a caller that has no context and can do without the result. ok is false after any error, or after hostCallTimeout.
func (call hostCall[P, A, R]) try(p P, a A) (result R, ok bool) {
	return call.tryUntil(p.replicaCore().env.Running, p, a)
}

// tryUntil is try, but also gives up when ctx ends.
func (call hostCall[P, A, R]) tryUntil(ctx context.Context, p P, a A) (result R, ok bool) {
	c := p.replicaCore()
	if c.state.IsProxy() {
		if !c.log.Hosts.Reachable() {
			return result, false
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(c.env.Guard.Shield(ctx))
		defer cancel()
		defer context.AfterFunc(c.env.Running, cancel)()
		defer c.env.Clock.AfterFunc(hostCallTimeout, cancel)()
	}
	result, err := call.do(ctx, p, a)
	return result, err == nil
}
