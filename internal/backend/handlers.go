package backend

import (
	"context"
	"iter"
	"math"

	"github.com/boursemq/bourse/internal/model"
)

// Pool names the queues that share the handlers of one Work. It is a string so that it can be a map key, and be sent as it is: each name
// follows a byte with its length, and a zero byte ends the list. The empty string stands for a caller that is no handler.
type Pool string

// NewPool returns the pool of these queues. It leaves out names that no queue can have.
func NewPool(queues ...string) Pool {
	var encoded []byte
	for _, name := range queues {
		name = model.DeclaredName(name)
		if name != "" && len(name) <= math.MaxUint8 {
			encoded = append(encoded, byte(len(name)))
			encoded = append(encoded, name...)
		}
	}
	return Pool(append(encoded, 0))
}

// Queues yields the declared names of the queues. It stops at a malformed one, since p may come from a client.
func (p Pool) Queues() iter.Seq[string] {
	return func(yield func(string) bool) {
		for rest := string(p); rest != "" && rest[0] != 0; {
			end := 1 + int(rest[0])
			if end > len(rest) || !yield(rest[1:end]) {
				return
			}
			rest = rest[end:]
		}
	}
}

// Serves reports whether the queue with that declared name is in p.
func (p Pool) Serves(queue string) bool {
	for name := range p.Queues() {
		if name == queue {
			return true
		}
	}
	return false
}

type handlerKey struct{}

// ForHandler returns a context for the calls of a handler. A handler keeps its delivery while it publishes, so at a limit it would wait for
// room that only its own end can make. Its publishes may therefore use the reserves of memory and of disk space, and exceed the length
// limits of a queue with Block that depends on its pool.
func ForHandler(ctx context.Context, pool Pool) context.Context {
	return context.WithValue(ctx, handlerKey{}, pool)
}

// PoolOf returns the pool that ForHandler has put into ctx, or "".
func PoolOf(ctx context.Context) Pool {
	pool, _ := ctx.Value(handlerKey{}).(Pool)
	return pool
}

// IsForHandler reports whether ctx comes from ForHandler.
func IsForHandler(ctx context.Context) bool { return PoolOf(ctx) != "" }
