package pool

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// Subscriber has the consumer of a bourse.Subscription. On a node and on a client it outlasts the loss of the session: it attaches another
// consumer, unless the end of the first is a fence. Its methods may be called concurrently, once Attach has returned nil.
type Subscriber struct {
	receiver Receiver // has the first consumer
	workers  *Workers
	onEnd    func()
	current  atomic.Pointer[Attachment]
	returned atomic.Uint64 // the highest tag that the program has got

	// These are used only if resumes is set.
	resumes atomic.Bool
	quit    context.CancelFunc // makes resume attach no further consumer
	done    chan struct{}      // closed when resume has returned
	err     error              // set before done is closed
}

// Attachment is one consumer of a Subscriber.
type Attachment struct {
	backend.Consumer
	ID         model.ConsumerID // as when it attached
	tagsBefore uint64           // its tags are shown with this added, so that those of a Subscriber keep rising
	lost       atomic.Bool      // set before the tags of its successor are chosen
	replaced   chan struct{}    // closed when it has a successor
}

// subscriberListener is the listener of all consumers of a Subscriber.
type subscriberListener struct {
	backend.Signal
	s *Subscriber
}

// OutlastOutages implements backend.Outlasting.
func (subscriberListener) OutlastOutages() {}

func (l subscriberListener) Ended(err error) {
	if !l.s.outlasts(err) {
		l.s.onEnd()
	}
}

// Attach attaches the first consumer. onEnd must not block. It is called at least once if the Subscriber ends other than by Close, possibly
// before Attach returns.
func (s *Subscriber) Attach(ctx context.Context, ws *Workers, queue string, opts backend.AttachOptions, onEnd func()) error {
	s.workers = ws
	s.onEnd = onEnd
	s.receiver.Signal = make(backend.Signal, 1)
	err := s.receiver.Attach(ctx, ws.Source, queue, opts, s.listener())
	for errors.Is(err, backend.ErrSessionLost) { // the next attempt waits for the quorum
		err = s.receiver.Attach(ctx, ws.Source, queue, opts, s.listener())
	}
	if err != nil {
		return err
	}
	first := &Attachment{Consumer: s.receiver.Consumer, ID: s.receiver.Info.ID}
	s.current.Store(first)
	if traits := ws.Source.Traits(); !traits.Resumes && !traits.Replaceable || opts.Fences(&s.receiver.Info.Queue) {
		return nil
	}
	first.replaced = make(chan struct{})
	s.done = make(chan struct{})
	resuming, quit := context.WithCancel(context.Background())
	s.quit = quit
	s.resumes.Store(true)
	go s.resume(resuming, queue, opts) // ends with the last consumer; Close waits for it
	return nil
}

func (s *Subscriber) listener() backend.Listener { return subscriberListener{s.receiver.Signal, s} }

// outlasts reports whether a consumer that has ended with err gets a successor, unless s is stopped.
func (s *Subscriber) outlasts(err error) bool {
	return err != nil && s.resumes.Load() && errors.Is(err, backend.ErrSessionLost)
}

// resume replaces each consumer that is lost with its session.
func (s *Subscriber) resume(ctx context.Context, queue string, opts backend.AttachOptions) {
	defer s.onEnd()
	defer close(s.done)
	defer s.quit()
	for {
		before := s.Current()
		<-before.Done()
		s.err = before.Err()
		if !s.outlasts(s.err) {
			return
		}
		before.lost.Store(true)
		opts.Prefetch = before.Info().Prefetch
		var c backend.Consumer
		c, s.err = s.attachAgain(ctx, queue, opts)
		if s.err != nil {
			return
		}
		s.current.Store(&Attachment{Consumer: c, ID: c.Info().ID, tagsBefore: s.returned.Load(), replaced: make(chan struct{})})
		close(before.replaced)
		if ctx.Err() != nil { // Stop may have missed c
			c.Stop()
		}
	}
}

// attachAgain retries until it has a consumer of the same queue, or that is impossible.
func (s *Subscriber) attachAgain(ctx context.Context, queue string, opts backend.AttachOptions) (backend.Consumer, error) {
	for ctx.Err() == nil {
		c, err := s.attachSuccessor(ctx, queue, opts)
		switch {
		case err == nil && c.Info().Queue.ID == s.receiver.Info.Queue.ID:
			return c, nil
		case err == nil: // the queue was deleted, and another has its name
			_ = c.Close()
			return nil, engine.ErrQueueGone
		case errors.Is(err, engine.ErrNotFound):
			return nil, engine.ErrQueueGone
		case ctx.Err() == nil && !s.workers.isTransient(err):
			return nil, err
		}
		backoff, end := context.WithCancel(ctx)
		stop := s.workers.Clock.AfterFunc(time.Second, end)
		<-backoff.Done()
		stop()
		end()
	}
	return nil, engine.ErrClosed
}

func (s *Subscriber) attachSuccessor(ctx context.Context, queue string, opts backend.AttachOptions) (backend.Consumer, error) {
	if client, ok := s.workers.Source.(backend.Reattacher); ok {
		return client.Reattach(ctx, s.Current().Consumer, queue, opts, s.listener())
	}
	return s.workers.Source.Attach(ctx, queue, opts, s.listener())
}

// Current returns the latest consumer, which may have ended.
func (s *Subscriber) Current() *Attachment { return s.current.Load() }

// Queue returns the queue as it was when the first consumer attached.
func (s *Subscriber) Queue() *model.QueueDef { return &s.receiver.Info.Queue }

// Describe and Wait are those of Receiver.
func (s *Subscriber) Describe(op string, err error) error { return s.receiver.Describe(op, err) }
func (s *Subscriber) Wait(ctx context.Context)            { s.receiver.Wait(ctx) }

// Interrupted is that of Receiver, and also says if the node has no quorum, or the client no server.
func (s *Subscriber) Interrupted(ctx context.Context) error {
	if ctx.Err() == nil {
		return nil
	}
	return s.Explain(s.receiver.Interrupted(ctx))
}

// AwaitSuccessor is called with an error of a. It returns nil once a has a successor with which to try again. If none will come, or ctx
// ends first, it returns the error for the caller.
func (s *Subscriber) AwaitSuccessor(ctx context.Context, a *Attachment, err error) error {
	if !s.outlasts(err) {
		return err
	}
	select {
	case <-a.replaced:
		return nil
	case <-s.done:
		return s.err
	case <-ctx.Done():
		return s.Explain(ctx.Err())
	}
}

// Explain adds ErrNoQuorum to the error of a context that has ended while the node could not deliver, and on a client ErrDisconnected.
func (s *Subscriber) Explain(err error) error {
	if client, ok := s.workers.Source.(backend.Reattacher); ok {
		return s.explainOnClient(client, err)
	}
	c := s.Current().Consumer
	if err != nil && !errors.Is(err, engine.ErrStorage) && errors.Is(c.Err(), backend.ErrStandby) {
		return errtext.Errorf("%w: %w", backend.ErrStandby, err)
	}
	waiting, ok := c.(interface{ Lapsed() bool })
	if err == nil || errors.Is(err, engine.ErrNoQuorum) || !(ok && waiting.Lapsed() || s.outlasts(c.Err())) {
		return backend.Explain(s.workers.Source, s.Queue().Name, err)
	}
	return errtext.Errorf("%w: %w", engine.ErrNoQuorum, err)
}

func (s *Subscriber) explainOnClient(client backend.Reattacher, err error) error {
	if err == nil || errors.Is(err, backend.ErrDisconnected) {
		return err
	}
	err = client.Explain(err)
	if errors.Is(err, backend.ErrDisconnected) || !s.outlasts(s.Current().Err()) {
		return err
	}
	return errtext.Errorf("%w (the server has not taken the subscription again yet): %w", backend.ErrDisconnected, err)
}

// Show returns the tag that the program sees for a delivery of a. ok is false if a was lost meanwhile. The delivery must then be
// dropped, because its tag may belong to the successor.
func (s *Subscriber) Show(a *Attachment, tag uint64) (shown uint64, ok bool) {
	shown = a.tagsBefore + tag
	for {
		before := s.returned.Load()
		if shown <= before || s.returned.CompareAndSwap(before, shown) {
			return shown, !a.lost.Load()
		}
	}
}

// Returned returns the highest result of Show.
func (s *Subscriber) Returned() uint64 { return s.returned.Load() }

// AckUpTo is that of a consumer, for a result of Show.
func (s *Subscriber) AckUpTo(tag uint64) error {
	a := s.Current()
	err := a.AckUpTo(max(tag, a.tagsBefore) - a.tagsBefore)
	switch {
	case tag == 0 && s.outlasts(err):
		return nil
	case s.outlasts(err), err == nil && tag != 0 && tag <= a.tagsBefore:
		return backend.ErrStaleDelivery
	}
	return err
}

// Done is closed when the last consumer has ended.
func (s *Subscriber) Done() <-chan struct{} {
	if s.resumes.Load() {
		return s.done
	}
	return s.Current().Done()
}

// Err returns nil until Done is closed, and then the cause.
func (s *Subscriber) Err() error {
	err := s.Current().Err()
	switch {
	case err == nil || !s.resumes.Load():
		return err
	case s.outlasts(err) && !chans.IsClosed(s.done):
		return nil
	}
	<-s.done // resume is about to return
	return s.err
}

// Stop ends the deliveries for good, as that of a consumer does.
func (s *Subscriber) Stop() <-chan struct{} {
	s.stopResuming()
	return s.Current().Stop()
}

func (s *Subscriber) stopResuming() {
	if s.resumes.Load() {
		s.quit()
	}
}

// Finish calls end, such as Cancel or Drain, with the last consumer. One that was lost has neither deliveries nor a place in its queue, so
// nothing is left to do for it.
func (s *Subscriber) Finish(ctx context.Context, end func(backend.Consumer, context.Context) error) error {
	s.stopResuming()
	for {
		a := s.Current()
		err := end(a.Consumer, ctx)
		if !s.outlasts(err) {
			if ctx.Err() != nil {
				return s.Explain(err)
			}
			return err
		}
		if err := s.AwaitSuccessor(ctx, a, err); errors.Is(err, engine.ErrClosed) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// Close calls end, which closes a consumer, with the last one.
func (s *Subscriber) Close(end func(backend.Consumer) error) error {
	s.stopResuming()
	for {
		a := s.Current()
		err := end(a.Consumer)
		if !s.resumes.Load() {
			return err
		}
		select {
		case <-a.replaced:
		case <-s.done:
			if s.Current() == a {
				return err
			}
		}
	}
}
