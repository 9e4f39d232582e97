package server

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/outbound"
	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// handler describes how to run a call. run returns the encoded answer, or an error if the arguments are malformed.
type handler struct {
	run   func(ctx context.Context, c *session, args []byte) ([]byte, error)
	order order
	queue func(args []byte) string // see queueOf; only for largeResult
}

// order says what a call waits for before it runs.
type order byte

const (
	// atOnce calls do not wait. The calls of consumers use it, since they must not depend on a blocked publisher.
	atOnce order = iota
	// afterPublishes calls wait for the client's earlier publishes and so see them, as with an in-process broker. They do not wait for a
	// publisher that is blocked.
	afterPublishes
	// largeResult calls are like afterPublishes, and also wait for one of the resultSlots.
	largeResult
	// asPublish calls wait for earlier publishes however long those are blocked, and count against the budget for publishes.
	asPublish
	// asWatch calls are like afterPublishes, but have a budget of their own. They wait for the end of a job, a flow or a drain.
	asWatch
)

// publisherTimeout is how long a call waits for earlier publishes that make no progress.
const publisherTimeout = 100 * time.Millisecond

var handlers = map[string]handler{}

func handle[A, R any](call protocol.Call[A, R], order order, f func(*session, context.Context, A) (R, error)) {
	queue := func(encoded []byte) string {
		args, _ := codec.DecodeArguments[A](encoded) // run reports the error
		return queueOf(args)
	}
	handlers[call.Name] = handler{order: order, queue: queue, run: func(ctx context.Context, c *session, encoded []byte) ([]byte, error) {
		var result R
		args, err := codec.DecodeArguments[A](encoded)
		switch {
		case err == nil:
			result, err = f(c, ctx, args)
		case !errors.Is(err, protocol.ErrUnsupported):
			return nil, link.Violation("malformed arguments of %s", call.Name)
		}
		return codec.Append(codec.Append(nil, err), result), nil
	}}
}

// handleAction is like handle, for a call without a result.
func handleAction[A any](call protocol.Call[A, protocol.None], order order, f func(*session, context.Context, A) error) {
	handle(call, order, func(c *session, ctx context.Context, args A) (protocol.None, error) {
		return protocol.None{}, f(c, ctx, args)
	})
}

// handleAdministration is like handleAction, for a call that needs the permission Administer.
func handleAdministration[A any](call protocol.Call[A, protocol.None], order order, f func(*session, context.Context, A) error) {
	handleAction(call, order, func(c *session, ctx context.Context, args A) error {
		if err := c.may(Access{Action: Administer}); err != nil {
			return err
		}
		return f(c, ctx, args)
	})
}

func (c *session) startCall(id uint64, name string, args []byte, pool backend.Pool) error {
	h, ok := handlers[name]
	if !ok {
		return link.Violation("unknown call %.64q", name)
	}
	if err := c.checkLimits(name); err != nil {
		return err
	}
	class := calling
	switch h.order { //nolint:exhaustive // the others are calls
	case asPublish:
		class = publishing
	case asWatch:
		class = watching
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	r, err := c.admitLocked(id, class, len(args)+len(pool))
	if r == nil {
		return err
	}
	ctx, cancel := newRequestContext(c.calling)
	r.cancel = cancel
	r.prompt = protocol.IsPrompt(name) || name == protocol.AttachExtending.Name
	var mark <-chan struct{} = chans.Closed
	if h.order != atOnce && h.order != asPublish {
		mark = c.publisher.markLocked()
	}
	start := func() {
		c.workers.Go(func() { // ends with ctx at the latest
			defer cancel(nil)
			c.publisher.awaitMark(c, mark, publisherTimeout)
			c.runCall(ctx.of(c.permittedPool(pool)), r, h, args)
		})
	}
	if h.order == asPublish {
		c.queueLocked(queuedPublish{request: r, call: start})
	} else {
		start()
	}
	return nil
}

func (c *session) runCall(ctx context.Context, r *request, h handler, args []byte) {
	if h.order == asWatch && h.run == nil {
		c.watch(ctx, r, args)
		return
	}
	var account *outbound.Account
	if h.order == largeResult {
		account = &outbound.Account{Copies: answerCopies}
		defer account.Release()
		ctx = outbound.WithAccount(ctx, account)
		built, sent, err := c.results.take(ctx, h.queue(args))
		if err != nil {
			r.finish(codec.Append(nil, err))
			return
		}
		defer built()
		r.sent = sent
	}
	answer, err := h.run(ctx, c, args)
	if err != nil {
		c.endForViolation(err)
		return
	}
	if account != nil {
		answer, r.parts = account.Split(answer)
	}
	r.finish(answer)
}
