package commandlog

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// Encoder appends a command with the timestamp at.
type Encoder = func(dst []byte, at model.Instant) []byte

// Durability says when a command is fsynced, and whether the log takes it when the disk is full.
type Durability byte

// The values of Durability. A full disk refuses Durably and DurablyEarly.
const (
	// Lazily means that the command is written before it is applied, and fsynced with the next durable command.
	Lazily Durability = iota
	// Durably means that the command is fsynced before it is applied.
	Durably
	// DurablyEvenIfFull is Durably for a command that frees space, so a full disk takes it.
	DurablyEvenIfFull
	// LazilyEvenIfFull is Lazily for a command that a full disk must take.
	LazilyEvenIfFull
	// DurablyEvenIfLow is Durably for the copy of a message whose original is removed next. The log takes it below MinFreeDisk.
	DurablyEvenIfLow
	// DurablyEarly is Durably for a frequent command that the local log may apply before the fsync; see localengine.Early.
	DurablyEarly
	// DurablyEarlyEvenIfFull is DurablyEarly for a command that a full disk must take.
	DurablyEarlyEvenIfFull
	// DurablyEarlyEvenIfLow is DurablyEarly for a command that lets a job go on. The log takes it below MinFreeDisk.
	DurablyEarlyEvenIfLow
	// LikeAnAck is LazilyEvenIfFull for a command whose answer need not wait for the fsyncs of earlier commands.
	LikeAnAck
)

// proposal is an logapi.Proposal whose answer is not needed.
type proposal struct {
	log    *Log
	how    Durability
	encode Encoder
}

// AppendTo leaves the time out while the node does not know it. A node that has just started already serves proxies. If its clock were
// ahead, one of its commands would move the time of the group there for good.
func (p *proposal) AppendTo(dst []byte) []byte {
	if p.log.kind == Stored && !p.log.cluster.KnowsTime(p.log.number) {
		return p.encode(dst, 0)
	}
	return p.encode(dst, p.log.env.Now())
}

func (p *proposal) Durable() bool {
	return p.how == Durably || p.how == DurablyEvenIfFull || p.how == DurablyEvenIfLow || p.Early() && p.how != LikeAnAck
}

// Early implements localengine.Early.
func (p *proposal) Early() bool {
	return p.how == DurablyEarly || p.how == DurablyEarlyEvenIfFull || p.how == DurablyEarlyEvenIfLow || p.how == LikeAnAck
}

// Moves implements storage.Mover.
func (p *proposal) Moves() bool { return p.how == DurablyEvenIfLow || p.how == DurablyEarlyEvenIfLow }

// Frees implements storage.Freer.
func (p *proposal) Frees() bool {
	return p.how == DurablyEvenIfFull || p.how == LazilyEvenIfFull || p.how == DurablyEarlyEvenIfFull || p.how == LikeAnAck
}

func (p *proposal) Done(logapi.Answer, error) {}

// PendingCall is a proposed command whose answer the caller wants.
type PendingCall struct {
	proposal
	ctx         context.Context
	answer      logapi.Answer
	err         error
	done        chan struct{} // closed by Done
	usesReserve bool
}

// UseReserve implements reserveUser.
func (p *PendingCall) UseReserve() { p.usesReserve = true }

// Moves implements storage.Mover.
func (p *PendingCall) Moves() bool { return p.usesReserve || p.proposal.Moves() }

// Patience implements storage.Impatient.
func (p *PendingCall) Patience() context.Context { return p.log.env.Guard.Shield(p.ctx) }

// Done implements logapi.Proposal. Only the log calls it.
func (p *PendingCall) Done(a logapi.Answer, err error) {
	p.answer = logapi.Answer{Code: a.Code, Data: append([]byte(nil), a.Data...)}
	p.err = err
	close(p.done)
}

// Answered returns a channel that is closed when the log has answered. From then on Wait does not block.
func (p *PendingCall) Answered() <-chan struct{} { return p.done }

// Wait returns the answer. If the context of the call ends first, the error matches ErrUnknownOutcome.
func (p *PendingCall) Wait() (logapi.Answer, error) {
	if _, known := chans.Await(p.ctx, p.done); !known {
		return logapi.Answer{}, errtext.Errorf("%w: %w", engine.ErrUnknownOutcome, p.ctx.Err())
	}
	return p.answer, p.err
}

// Call proposes a command and waits for the answer.
func (l *Log) Call(ctx context.Context, how Durability, encode Encoder) (logapi.Answer, error) {
	if err := ctx.Err(); err != nil {
		return logapi.Answer{}, err
	}
	p, err := l.Begin(ctx, how, encode)
	if err != nil {
		return logapi.Answer{}, err
	}
	return p.Wait()
}

// Begin proposes a command whose answer the caller waits for later.
func (l *Log) Begin(ctx context.Context, how Durability, encode Encoder) (*PendingCall, error) {
	p := &PendingCall{proposal: proposal{log: l, how: how, encode: encode}, ctx: ctx, done: make(chan struct{})}
	if err := l.Propose(p); err != nil {
		return nil, err
	}
	return p, nil
}

// Post proposes a command with the durability Lazily, and does not wait for the answer.
func (l *Log) Post(encode Encoder) error { return l.PostAs(Lazily, encode) }

// PostAs is Post with another durability.
func (l *Log) PostAs(how Durability, encode Encoder) error {
	return l.Propose(&proposal{log: l, how: how, encode: encode})
}

// Propose passes p to the engine's log, and its error through OrGone.
func (l *Log) Propose(p logapi.Proposal) error {
	err := l.engine.Propose(p)
	if err != nil && refusedForBytes(err) && l.awaitHistory(p) {
		err = l.engine.Propose(p)
	}
	if err != nil && refusedForBytes(err) && l.grantReserve(p) {
		err = l.engine.Propose(p)
	}
	return l.OrGone(err)
}
