package replica

import (
	"context"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// Fsync makes commands durable that the log has applied without an fsync. The local log does that with acks, nacks and rejects. The log of
// a cluster fsyncs every command first.
type Fsync struct {
	core
	leader *Leadership

	durableBefore atomic.Int64 // an instant of the machine; all commands before it are fsynced
}

// Await returns when the commands that the machine applied up to the instant done are durable.
func (f *Fsync) Await(ctx context.Context, done model.Instant) error {
	if f.log.InMemory() || f.env.Mode.SyncsFirst() || int64(done) < f.durableBefore.Load() {
		return nil
	}
	if !f.leader.Elected() {
		if f.leader.logFailed() {
			return f.env.LostLog
		}
		return nil // A follower applies only what is committed.
	}
	at := f.env.Now()
	tick := func(dst []byte, _ model.Instant) []byte { return machine.AppendTick(dst, at) }
	_, err := f.log.Call(ctx, commandlog.DurablyEarlyEvenIfFull, tick)
	if err == nil {
		f.durableBefore.Store(int64(at + f.state.Ahead())) // no command after the tick has an earlier time
	}
	return err
}
