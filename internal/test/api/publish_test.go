package api_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/storage"
)

// Goal: a caller that gives up on a batch gets a truthful outcome for each message. Method: the fsyncs are blocked, so that only some
// outcomes are known. Then contexts end while the log is reporting the outcomes.

func TestBatchGivenUpTellsEach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := newHeldFS()
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs)})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "disk"}, bourse.Queue{Name: "memory", Transient: true},
			bourse.Queue{Name: "full", Transient: true, MaxMessages: 1}))
		send(t, b, "full", "a")
		fs.hold(true)
		bounded, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		ms := []bourse.Message{
			{RoutingKey: "memory", Body: []byte("0")}, {RoutingKey: "disk", Body: []byte("1")}, {RoutingKey: "full"},
			{Exchange: "typo"}, {RoutingKey: "disk", Body: []byte("4")},
		}
		err = b.PublishBatch(bounded, ms)
		for _, is := range []error{bourse.ErrUnknownOutcome, context.DeadlineExceeded, bourse.ErrQueueFull, bourse.ErrNoExchange} {
			require.ErrorIs(t, err, is)
		}
		require.ErrorContains(t, err, "2 of 5 messages not stored, and 2 with an unknown outcome")
		var batch *bourse.BatchError
		require.ErrorAs(t, err, &batch)
		outcomes := slices.Clone(batch.Errs)
		for i, want := range []error{nil, bourse.ErrUnknownOutcome, bourse.ErrQueueFull, bourse.ErrNoExchange, bourse.ErrUnknownOutcome} {
			require.ErrorIs(t, outcomes[i], want, "message %d", i)
			require.Equal(t, errors.Is(want, bourse.ErrUnknownOutcome), errors.Is(outcomes[i], context.DeadlineExceeded), "message %d", i)
		}

		// Later outcomes do not modify the error that the caller has got.
		fs.hold(false)
		synctest.Wait()
		require.Equal(t, outcomes, batch.Errs)
		require.Equal(t, []string{"1", "4"}, drain(t, b, "disk"))
		require.Equal(t, []string{"0"}, drain(t, b, "memory"))
		require.NoError(t, b.Close())
	})
}

// notifyingEngine calls notify after each outcome of a proposal, on the log's goroutine, while notify is set.
type notifyingEngine struct {
	bourse.Engine
	notify atomic.Pointer[func()]
}

func (e *notifyingEngine) Open(ctx context.Context, logNumber uint64, m logapi.Machine) (logapi.Log, error) {
	log, err := e.Engine.Open(ctx, logNumber, m)
	return notifyingLog{log, e}, err
}

type notifyingLog struct {
	logapi.Log
	e *notifyingEngine
}

func (l notifyingLog) Propose(p logapi.Proposal) error {
	if notify := l.e.notify.Load(); notify != nil {
		p = notifyingProposal{p, *notify}
	}
	return l.Log.Propose(p)
}

type notifyingProposal struct {
	logapi.Proposal
	notify func()
}

func (p notifyingProposal) Done(a logapi.Answer, err error) {
	p.Proposal.Done(a, err)
	p.notify()
}

// Outcomes arrive while the caller gives up. A message that is reported as stored is there, and only one with an unknown outcome may or may
// not be.
func TestBatchGivenUpAmongOutcomes(t *testing.T) {
	const size = 100
	e := &notifyingEngine{Engine: onFS(t, new(storage.MemFS))}
	b := open(t, bourse.Options{Engine: e}, bourse.Queue{Name: "q"})
	ms := make([]bourse.Message, size)
	for i := range ms {
		ms[i] = bourse.Message{RoutingKey: "q", Body: fmt.Append(nil, i)}
	}
	unknown := 0
	for round := 1; round < size; round++ {
		bounded, cancel := context.WithCancel(ctx)
		returned := make(chan struct{})
		outcomes := 0 // owned by the log's goroutine
		notify := func() {
			outcomes++
			if outcomes == round {
				cancel()
			}
			switch {
			case outcomes < round:
			case round%2 == 0:
				<-returned // the rest comes later
			default:
				runtime.Gosched() // the rest comes meanwhile
			}
		}
		e.notify.Store(&notify)
		err := b.PublishBatch(bounded, ms)
		e.notify.Store(nil)
		errs := make([]error, size)
		var batch *bourse.BatchError
		if errors.As(err, &batch) {
			errs = batch.Errs
		} else {
			require.NoError(t, err)
		}
		had := slices.Clone(errs)
		close(returned)
		cancel()
		barrier(t, b, nil)
		require.Equal(t, had, errs, "it changes")

		there := drain(t, b, "q")
		confirmed := 0
		for i, err := range errs {
			stored := slices.Contains(there, fmt.Sprint(i))
			switch {
			case err == nil:
				require.True(t, stored, "message %d is not there", i)
				confirmed++
			case errors.Is(err, bourse.ErrUnknownOutcome):
				require.ErrorIs(t, err, context.Canceled)
				unknown++
			default: // it was not proposed when ctx ended
				require.ErrorIs(t, err, context.Canceled)
				require.False(t, stored, "message %d is there: %v", i, err)
			}
		}
		require.GreaterOrEqual(t, confirmed, round)
		if round%2 == 0 {
			require.Equal(t, round, confirmed)
		}
	}
	require.Positive(t, unknown)
}

// Goal: after Enqueue, either the message is in the queue under the returned ID, or the error names the queue. Method: existing and missing
// queues, messages from other queues, and a disk that hangs.

func TestEnqueue(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "mail"}, bourse.Queue{Name: "memory", Transient: true},
		bourse.Exchange{Name: "e", Kind: bourse.Fanout}, bourse.Queue{Name: "other"}, bourse.Binding{Exchange: "e", Queue: "other"})
	for _, m := range []bourse.Message{
		{}, {ID: "mine"}, {Transient: true}, {Exchange: "e", RoutingKey: "elsewhere"}, {Exchange: "none"}, {Mandatory: true},
	} {
		for _, queue := range []string{"mail", "memory"} {
			id, err := b.Enqueue(ctx, queue, m)
			require.NoError(t, err)
			require.NotEmpty(t, id)
			d, err := b.Get(ctx, queue)
			require.NoError(t, err)
			require.Equal(t, id, d.ID)
			require.Equal(t, []string{"", queue}, []string{d.Exchange, d.RoutingKey})
			if m.ID != "" {
				require.Equal(t, m.ID, id)
			}
			require.NoError(t, d.Ack())
		}
	}
	require.Zero(t, stats(t, b, "other").Enqueued)
	published := inspect.Stats(t, b).Published
	for _, name := range []string{"mial", "", "e", strings.Repeat("m", 300), "mail\n", "ma\xffil"} {
		id, err := b.Enqueue(ctx, name, bourse.Message{Exchange: "e", Body: []byte("lost?")})
		require.ErrorIs(t, err, bourse.ErrNotFound, "%q", name)
		require.Empty(t, id)
		require.ErrorContains(t, err, fmt.Sprintf("queue %.255q", name))
	}
	require.Equal(t, published, inspect.Stats(t, b).Published)
	require.Zero(t, inspect.Stats(t, b).Unroutable, "the caller got an error")

	_, err := b.Enqueue(ctx, "mail", bourse.Message{Delay: -1})
	var wrong *bourse.InvalidError
	require.ErrorAs(t, err, &wrong)
	require.Equal(t, "Message.Delay", wrong.Field)
}

// A caller that gives up while the disk hangs gets the ID, by which it finds the message if that is stored after all.
func TestEnqueueUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newHeldFS()
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, disk)})
		require.NoError(t, err)
		defer func() { require.NoError(t, b.Close()) }()
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "mail"}))
		disk.hold(true)
		bounded, cancel := context.WithCancel(ctx)
		var id string
		given := make(chan error)
		go func() { // ends with bounded
			var err error
			id, err = b.Enqueue(bounded, "mail", bourse.Message{Body: []byte("hello")})
			given <- err
		}()
		synctest.Wait()
		cancel()
		require.ErrorIs(t, <-given, bourse.ErrUnknownOutcome)
		disk.hold(false)
		barrier(t, b, nil)
		m, err := inspect.Find(ctx, b, "mail", id)
		require.NoError(t, err)
		require.Equal(t, "hello", string(m.Body))
	})
}
