package localengine

import (
	"bytes"
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/storage"
)

// Commands are applied in log order. If each publish were applied only after its fsync, the ack behind it would wait as well, and with the
// ack its handler, although the handler's next job has long been durable. So the frequent durable commands are applied as soon as they are
// written, and only what would reveal them waits for the fsync:
//
//   - their answers, and those of later commands that are not Early, which wait here in log order;
//   - the deliveries and other reads of their messages, for which the broker asks Log.Unsynced.
//
// The log on disk is the same either way, and so is its replay. A power cut loses a suffix of the log, so it never keeps an ack and loses a
// command that was applied before it.

// Early is a proposal that need not keep in step with the fsyncs. logapi.Proposal has the conditions.
type Early interface {
	logapi.Proposal
	Early() bool
}

func isEarly(p logapi.Proposal) bool {
	e, ok := p.(Early)
	return ok && e.Early()
}

// AllDurable is the result of Log.Unsynced while no command waits for an fsync. It is greater than every Ref.
const AllDurable = logapi.Ref(math.MaxUint64)

// unsynced has the commands that are applied and wait for an fsync. The zero value is ready for use.
type unsynced struct {
	// The commit goroutine owns these.
	durable uint64       // the log is durable up to this sequence number
	held    []heldAnswer // in log order; the first is that of a durable command

	_    [64]byte      // keeps from, which consumers read, off the cache line of held
	from atomic.Uint64 // the Ref of the first command that waits; 0 if none does

	mu      sync.Mutex    // guards the fields below; leaf lock
	changed chan struct{} // closed when from has risen or err is set; nil while nobody waits
	err     error         // the commands from from on will never be durable
}

// heldAnswer is the answer to a proposal, until the durable commands up to that proposal are fsynced.
type heldAnswer struct {
	logapi.Answer
	proposal logapi.Proposal
	log      *Log
	ref      logapi.Ref
	awaited  uint64 // the sequence number of the last durable command up to this one
}

// maxKeptAnswers is the largest buffer of held answers that is kept for reuse.
const maxKeptAnswers = 1 << 14

func (u *unsynced) first() logapi.Ref {
	if from := u.from.Load(); from != 0 {
		return logapi.Ref(from)
	}
	return AllDurable
}

// begin is called before a batch is applied, so that no message of it is ever visible and taken for durable.
func (u *unsynced) begin(batch []storage.Committed) {
	if len(u.held) > 0 {
		return
	}
	for i := range batch {
		if c := &batch[i]; c.Sequence > u.durable && proposalOf(c).Durable() {
			u.from.Store(uint64(c.Pos))
			return
		}
	}
}

// hold keeps the answer to an applied proposal if that must wait, and reports whether it has.
func (u *unsynced) hold(log *Log, p logapi.Proposal, applied *logapi.Entry) bool {
	awaited := applied.Index
	switch {
	case applied.Index > u.durable && p.Durable():
	case len(u.held) == 0 || isEarly(p):
		return false
	default:
		awaited = u.held[len(u.held)-1].awaited
	}
	answer := logapi.Answer{Code: applied.Answer.Code, Data: bytes.Clone(applied.Answer.Data)}
	u.held = append(u.held, heldAnswer{Answer: answer, proposal: p, log: log, ref: applied.Ref, awaited: awaited})
	return true
}

// advance records that the log is durable up to sequence, and returns the answers that are due. The caller must then drop them.
func (u *unsynced) advance(sequence uint64) []heldAnswer {
	u.durable = sequence
	n := 0
	for n < len(u.held) && u.held[n].awaited <= sequence {
		n++
	}
	if n == 0 {
		return nil
	}
	var from logapi.Ref
	if n < len(u.held) {
		from = u.held[n].ref
	}
	u.from.Store(uint64(from))
	u.wake(nil)
	return u.held[:n]
}

// drop removes the first n answers.
func (u *unsynced) drop(n int) {
	u.held = slices.Delete(u.held, 0, n)
	if len(u.held) == 0 && cap(u.held) > maxKeptAnswers {
		u.held = nil
	}
}

// fail removes and returns all answers, because the fsync has failed. Their messages stay hidden for good.
func (u *unsynced) fail(err error) []heldAnswer {
	lost := u.held
	u.held = nil
	u.wake(err)
	return lost
}

func (u *unsynced) wake(err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.err = err
	if u.changed != nil {
		close(u.changed)
		u.changed = nil
	}
}

// await implements Log.AwaitDurable.
func (u *unsynced) await(ctx context.Context, ref logapi.Ref) error {
	for ref >= u.first() {
		changed, err := u.watch()
		if ref < u.first() {
			break
		}
		if err != nil {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// watch returns a channel that the next wake closes, and the error of a failed fsync.
func (u *unsynced) watch() (<-chan struct{}, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.changed == nil {
		u.changed = make(chan struct{})
	}
	return u.changed, u.err
}
