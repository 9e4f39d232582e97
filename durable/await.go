package durable

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
)

// Await returns the value of the signal with this name. If that has not come yet, it suspends the job and returns ErrSuspended. The job
// wakes up with the signal, or after timeout. Await then returns the value or ErrTimeout, and the same in all later runs. With a timeout of
// 0 or less it takes a signal that is there, and otherwise times out at once.
//
// If the value does not decode into T, the error is ErrChanged. Until the handler goes on to another call, Signal can then replace it.
//
// The queue needs Queue.Status, or no signal could find the job; the error is then an *InvalidError. Other errors are those of Step.
//
// The replacement of a value that did not decode ends the job's backoff. If the job is a dead letter by then, Replay it: it waits an hour
// for the replacement, before it uses up its retries again.
func Await[T any](ctx context.Context, r *Run, name string, timeout time.Duration) (T, error) {
	var v T
	write := model.JournalWrite{Kind: model.EntryAwaiting, Name: name, Wait: max(timeout, 0)}
	c := call{r: r, what: "await", write: write, decode: decoderOf(&v)}
	err := c.do(ctx)
	return v, err
}

// AwaitAny is Await for the first of several signals, and also returns the name of that signal. name is that of the wait alone, so in a
// loop it has the index, while the signals keep their names. For signals of different types, let T be json.RawMessage.
//
// The wait consumes the signal that it returns, and that name can then be sent again. A signal that comes after the timeout is kept for the
// next wait. A repeat of the value that was last consumed stores nothing, and fails with ErrRepeated while the job waits for that signal.
// So give distinct events an ID in their value.
func AwaitAny[T any](
	ctx context.Context, r *Run, name string, timeout time.Duration, signals ...string,
) (signal string, value T, err error) {
	write := model.JournalWrite{Kind: model.EntryAwaitingAny, Name: name, Wait: max(timeout, 0)}
	c := call{r: r, what: "await", write: write, decode: decoderOf(&value)}
	c.write.Value, err = joinSignals(signals)
	if err != nil {
		return "", value, c.describe(err)
	}
	if err := c.do(ctx); err != nil {
		return "", value, err
	}
	signal, _, _ = c.entry.Taken()
	return signal, value, nil
}

func joinSignals(signals []string) (string, error) {
	for _, signal := range signals {
		if err := route.ValidateName("signals", signal); err != nil {
			return "", err
		}
	}
	switch joined := model.JoinNames(signals...); {
	case joined == "":
		return "", engine.Invalid("signals", "is empty; name the signals that can end the wait")
	case len(joined) > model.MaxValueBytes:
		return "", engine.Invalid("signals", "have %d bytes, the limit for their names together is %d", len(joined), model.MaxValueBytes)
	default:
		return joined, nil
	}
}

// decodeSignal decodes the value of a wait that has ended. The queue cannot know the type, so the run tells it whether the value may be
// replaced.
func (c *call) decodeSignal(ctx context.Context) error {
	r := c.r
	signal, _, taken := c.entry.Taken()
	if !taken {
		return bourse.Reject(c.describe(ErrTimeout))
	}
	marked := r.undecoded.Name == c.entry.Name
	value, err := c.value(ctx)
	if err != nil {
		return err
	}
	err = c.decode(value)
	if err == nil && marked { // a rollback has brought the right type back
		return c.keepSignal(ctx)
	}
	if err == nil {
		return nil
	}
	err = c.undecodable(err)
	if !marked && r.journal.IsLastCall(c.entry.Name) {
		_, failed := r.queue.commit(ctx, model.JournalWrite{Kind: model.EntryUndecoded, Name: c.entry.Name}, false)
		marked = failed == nil
	}
	if !marked {
		return err
	}
	r.undecoded = c.entry
	return errtext.Errorf("%w; send the signal %.64q again with a value of the right type, which replaces this one", err, signal)
}

// keepSignal retracts the mark of the wait c, whose value has decoded, and decodes what has replaced that value meanwhile.
func (c *call) keepSignal(ctx context.Context) error {
	r := c.r
	var err error
	c.entry, err = r.queue.commit(ctx, model.JournalWrite{Kind: model.EntryUndecoded, Name: c.entry.Name, Withdraw: true}, false)
	if err != nil {
		_ = c.decode("") // resets the value
		err = c.describe(err)
		r.end(err)
		return err
	}
	r.undecoded = model.JournalEntry{}
	return c.decodeSignal(ctx)
}

// undecodedWait returns the wait of j whose value a signal may replace, or the zero value.
func undecodedWait(j model.Journal) (wait model.JournalEntry) {
	for e := range j.All {
		if e.Kind == model.EntryUndecoded {
			wait, _ = j.Find(e.Name)
		}
	}
	return wait
}

var errReplaced = errors.New("a signal that the handler could not decode has just been replaced, so the job runs again")

// retractUndecoded ends the time in which a signal may be replaced, since the handler goes on without it.
func (r *Run) retractUndecoded(ctx context.Context) error {
	wait := r.undecoded
	if wait.Name == "" {
		return nil
	}
	now, err := r.queue.commit(ctx, model.JournalWrite{Kind: model.EntryUndecoded, Name: wait.Name, Withdraw: true}, false)
	r.undecoded = model.JournalEntry{}
	if err == nil && now.Value != wait.Value {
		return errReplaced
	}
	return err
}

// replacementDelay is how long a replayed job waits for the replacement of a signal.
const replacementDelay = time.Hour

// awaitReplacement delays a job that was just replayed, and has failed at its signal again. A dead letter takes no signals, and without a
// backoff the job would be dead again before anybody could send one. The replacement ends the delay.
func (r *Run) awaitReplacement() {
	if r.undecoded.Name == "" || r.delivery.Deliveries > 1 || !r.past.has(r.undecoded.Name) {
		return
	}
	r.warn("a replayed job waits for a signal to replace the value that it cannot decode", "signal", r.undecoded.Signals()[0],
		"wait", replacementDelay)
	_ = r.delivery.Release(replacementDelay) // otherwise the handler's error settles the delivery
}
