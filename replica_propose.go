package bourse

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/internal/chans"
)

// encoder appends a command with the time at.
type encoder = func(dst []byte, at instant) []byte

// posting is a proposal whose outcome is not needed.
type posting struct {
	b      *env
	how    durability
	encode encoder
}

func (p *posting) AppendTo(dst []byte) []byte { return p.encode(dst, p.b.now()) }

func (p *posting) Durable() bool { return p.how == durably || p.how == freeing || p.how == moving }

func (p *posting) Moves() bool { return p.how == moving } // for storage.Mover

func (p *posting) Frees() bool { return p.how == freeing || p.how == passing } // for storage.Freer

func (p *posting) Done(Answer, error) {}

// durability is what a command requires of the log.
type durability byte

const (
	lazily  durability = iota // written before it is applied, and synced with the next durable command
	durably                   // synced before it is applied
	freeing                   // as durably, and also accepted on a full disk because it frees space
	passing                   // as lazily, and also accepted on a full disk
	moving                    // as durably, and also accepted below MinFreeDisk because the original is removed next
)

// calling is a proposal whose caller waits for the answer.
type calling struct {
	posting
	ctx    context.Context
	answer Answer
	err    error
	done   chan struct{} // closed by Done
}

// Patience implements storage.Impatient.
func (c *calling) Patience() context.Context { return c.b.guard.Shield(c.ctx) }

func (c *calling) Done(a Answer, err error) {
	c.answer, c.err = Answer{Code: a.Code, Data: append([]byte(nil), a.Data...)}, err
	close(c.done)
}

// call proposes a command and waits for the answer.
func (s *shard) call(ctx context.Context, how durability, encode encoder) (Answer, error) {
	if err := ctx.Err(); err != nil {
		return Answer{}, err
	}
	c, err := s.begin(ctx, how, encode)
	if err != nil {
		return Answer{}, err
	}
	return c.wait()
}

// begin proposes a command whose answer the caller waits for later.
func (s *shard) begin(ctx context.Context, how durability, encode encoder) (*calling, error) {
	c := &calling{posting: posting{b: s.b, how: how, encode: encode}, ctx: ctx, done: make(chan struct{})}
	if err := s.propose(c); err != nil {
		return nil, err
	}
	return c, nil
}

func (c *calling) wait() (Answer, error) {
	if _, known := chans.Await(c.ctx, c.done); !known {
		return Answer{}, errorf("%w: %w", ErrUnknownOutcome, c.ctx.Err())
	}
	return c.answer, c.err
}

// post proposes a command and does not wait.
func (s *shard) post(encode encoder) error {
	return s.propose(&posting{b: s.b, encode: encode})
}

// propose passes p to the log. The error is ErrQueueGone if the log is closed because its queue was deleted.
func (s *shard) propose(p Proposal) error { return s.orGone(s.log.Propose(p)) }

// orGone returns err, or a better error where err is ErrClosed: ErrQueueGone if the queue was deleted, and that of a
// lost log if this is a transient part whose queue is no longer led here.
func (s *shard) orGone(err error) error {
	if errors.Is(err, ErrClosed) && s.gone.Load() {
		return ErrQueueGone
	}
	if s.base != nil && errors.Is(err, ErrClosed) && !s.b.closing.Load() {
		return s.b.lostLog
	}
	return err
}

// refusedForSpace reports whether err says that a call has changed nothing, because the disk is full.
func refusedForSpace(err error) bool {
	return errors.Is(err, ErrDiskFull) && !errors.Is(err, ErrUnknownOutcome) && !errors.Is(err, ErrNoQuorum)
}
