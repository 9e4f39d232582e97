package replica

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// Encoder appends a command with the time at.
type Encoder = func(dst []byte, at model.Instant) []byte

// posting is a proposal whose outcome is not needed.
type posting struct {
	env    *Env
	how    Durability
	encode Encoder
}

func (p *posting) AppendTo(dst []byte) []byte { return p.encode(dst, p.env.Now()) }

func (p *posting) Durable() bool { return p.how == Durably || p.how == Freeing || p.how == moving }

func (p *posting) Moves() bool { return p.how == moving } // for storage.Mover

func (p *posting) Frees() bool { return p.how == Freeing || p.how == Passing } // for storage.Freer

func (p *posting) Done(engine.Answer, error) {}

// consuming is embedded in settlements and prefetches. They wait for no fsync, and a full disk admits them because consumers free space.
type consuming struct{}

func (consuming) Durable() bool { return false }

func (consuming) Frees() bool { return true } // for storage.Freer

// Durability is what a command requires of the log.
type Durability byte

const (
	Lazily  Durability = iota // written before it is applied, and fsynced with the next durable command
	Durably                   // fsynced before it is applied
	Freeing                   // as Durably, and admitted on a full disk because it frees space
	Passing                   // as Lazily, and admitted on a full disk
	moving                    // as Durably, and admitted below MinFreeDisk because the original is removed next
)

// PendingCall is a proposal whose caller waits for the answer.
type PendingCall struct {
	posting
	ctx    context.Context
	answer engine.Answer
	err    error
	done   chan struct{} // closed by Done
}

// Patience implements storage.Impatient.
func (p *PendingCall) Patience() context.Context { return p.env.Guard.Shield(p.ctx) }

func (p *PendingCall) Done(a engine.Answer, err error) {
	p.answer = engine.Answer{Code: a.Code, Data: append([]byte(nil), a.Data...)}
	p.err = err
	close(p.done)
}

// Call proposes a command and waits for the answer.
func (r *Replica) Call(ctx context.Context, how Durability, encode Encoder) (engine.Answer, error) {
	if err := ctx.Err(); err != nil {
		return engine.Answer{}, err
	}
	p, err := r.Begin(ctx, how, encode)
	if err != nil {
		return engine.Answer{}, err
	}
	return p.Wait()
}

// Begin proposes a command whose answer the caller waits for later.
func (r *Replica) Begin(ctx context.Context, how Durability, encode Encoder) (*PendingCall, error) {
	p := &PendingCall{posting: posting{env: r.env, how: how, encode: encode}, ctx: ctx, done: make(chan struct{})}
	if err := r.Propose(p); err != nil {
		return nil, err
	}
	return p, nil
}

func (p *PendingCall) Wait() (engine.Answer, error) {
	if _, known := chans.Await(p.ctx, p.done); !known {
		return engine.Answer{}, errtext.Errorf("%w: %w", engine.ErrUnknownOutcome, p.ctx.Err())
	}
	return p.answer, p.err
}

// Post proposes a command and does not wait.
func (r *Replica) Post(encode Encoder) error {
	return r.Propose(&posting{env: r.env, encode: encode})
}

// Propose passes p to the log. The error is ErrQueueGone if the log is closed because its queue was deleted.
func (r *Replica) Propose(p engine.Proposal) error { return r.OrGone(r.Log.Propose(p)) }

// OrGone replaces ErrClosed with the cause: ErrQueueGone if the queue was deleted, or Env.LostLog if this is an overlay whose queue is no
// longer led here.
func (r *Replica) OrGone(err error) error {
	if errors.Is(err, engine.ErrClosed) && r.gone.Load() {
		return engine.ErrQueueGone
	}
	if r.Base != nil && errors.Is(err, engine.ErrClosed) && !r.env.Closing.Load() {
		return r.env.LostLog
	}
	return err
}

// RefusedForSpace reports whether err says that a call has changed nothing, because the disk is full.
func RefusedForSpace(err error) bool {
	return errors.Is(err, engine.ErrDiskFull) && !errors.Is(err, engine.ErrUnknownOutcome) && !errors.Is(err, engine.ErrNoQuorum)
}

// AwaitDurable returns when what the machine did at the instant done is fsynced. A local log applies settlements before it fsyncs them;
// the log of a cluster fsyncs everything first.
func (r *Replica) AwaitDurable(ctx context.Context, done model.Instant) error {
	if r.InMemory || r.env.Mode.SyncsFirst() || !r.elected.Load() || int64(done) < r.synced.Load() {
		return nil
	}
	at := r.env.Now()
	_, err := r.Call(ctx, Freeing, func(dst []byte, _ model.Instant) []byte { return machine.AppendTick(dst, at) })
	if err == nil {
		r.synced.Store(int64(at) + r.ahead.Load()) // no command after the tick has an earlier time
	}
	return err
}

// Current returns when this replica has applied all that was confirmed before the call, at any node.
func (r *Replica) Current(ctx context.Context) error {
	if f, ok := r.Log.(engine.Follower); ok && r.env.Mode.AnyNode() {
		return r.OrGone(r.env.Mode.UnlessDegraded(r.env.Guard.Shield(ctx), f.CatchUp))
	}
	return nil
}

// Flush is Current, and also waits for what this node has proposed without waiting, such as acks.
func (r *Replica) Flush(ctx context.Context) error {
	_, err := r.Call(ctx, Passing, machine.AppendTick)
	if err == nil && r.IsGuest() { // the answer may have come from another host than the next question goes to
		err = r.Current(ctx)
	}
	return err
}

// spaceCheck is how often AwaitSpace looks at the disk. Space is also freed by other programs, which nothing reports.
const spaceCheck = 100 * time.Millisecond

// AwaitSpace returns when Scarce is false. If ctx ends first, the error matches ErrDiskFull and ctx.Err().
func (r *Replica) AwaitSpace(ctx context.Context) error {
	for r.Scarce() {
		if r.Local != nil {
			r.Local.Store().Reclaim()
		}
		again := make(chan struct{})
		stop := r.env.Clock.AfterFunc(spaceCheck, func() { close(again) })
		select {
		case <-again:
			continue
		case <-ctx.Done():
		case <-r.env.Over.Done():
		}
		stop()
		return cmp.Or(r.env.CheckOpen(), errtext.Errorf("%w: %w", engine.ErrDiskFull, ctx.Err()))
	}
	return nil
}

// Scarce reports whether publishes get ErrDiskFull now.
func (r *Replica) Scarce() bool {
	if r.Local != nil {
		return r.Local.Store().Scarce()
	}
	return !r.InMemory && r.env.Mode.Scarce()
}

// Compress returns nil if body is to be stored as it is, as always in memory.
func (r *Replica) Compress(body []byte) *model.Compressed {
	if r.InMemory {
		return nil
	}
	return r.env.Compress(body)
}
