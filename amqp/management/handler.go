package management

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/amqp/internal/view"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/server/accept"
)

// Options configure a Handler. Only Login is required.
type Options struct {
	// Login checks the basic authentication of a request. Any error refuses it, and is logged but not sent. Login is called concurrently,
	// for each request, and never with an empty password. The handler does not check that the password has come over TLS.
	Login func(ctx context.Context, user, password string) (User, error)
	// Logger receives refused logins: a burst of ten, and then one a second. The default is slog.Default().
	Logger *slog.Logger
}

const (
	requestTimeout = 10 * time.Second // until the answer begins
	writeTimeout   = 30 * time.Second // for the client to read the answer
	maxLogins      = 128              // concurrent calls of Options.Login
	maxLists       = 64               // concurrent requests for a list
)

// Handler serves the paths below /api/. It is safe for concurrent use.
type Handler struct {
	// These fields do not change after NewHandler.
	server   view.Server
	opts     Options
	clock    *clock.Keeper // the system's, since autoscalers do not follow Broker.Clock
	started  time.Duration // by that clock
	refusals *accept.Refusals
	guesses  *accept.Guesses
	logins   semaphore
	lists    semaphore
	clients  *cache[[]view.Connection]
	stop     context.CancelFunc

	sampling sync.WaitGroup
	node     atomic.Pointer[string] // the name of this node

	mu    sync.Mutex // guards hosts; leaf lock
	hosts map[view.VHost]*host
}

// NewHandler returns the API of a server. It reads the statistics of all queues every 5 seconds until Close, to know their rates. The error
// is a *bourse.InvalidError.
func NewHandler(server *amqp.Server, opts Options) (*Handler, error) {
	switch {
	case server == nil:
		return nil, &bourse.InvalidError{Field: "Server", Reason: "is nil"}
	case opts.Login == nil:
		return nil, &bourse.InvalidError{Field: "Options.Login", Reason: "is nil, and there is no default password"}
	}
	h := &Handler{
		server: view.Of(server), opts: opts, clock: clock.New(nil, nil), hosts: map[view.VHost]*host{},
		refusals: accept.NewRefusals(cmp.Or(opts.Logger, slog.Default())), guesses: accept.NewGuesses(),
		logins: make(semaphore, maxLogins), lists: make(semaphore, maxLists),
	}
	h.started = monotonic(h.clock)
	h.clients = newCache(h.clock, h.readClients)
	h.node.Store(new(nodeName("localhost")))
	var running context.Context
	running, h.stop = context.WithCancel(context.Background())
	h.sampling.Go(func() { h.keepSampling(running) }) // ends with Close, which waits
	return h, nil
}

// Close stops reading the statistics in the background. A request that follows waits a second for its rates.
func (h *Handler) Close() {
	h.stop()
	h.sampling.Wait()
}

// ServeHTTP needs the path to begin with /api/. To mount the handler elsewhere, use http.StripPrefix.
func (h *Handler) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	// A server that cannot set deadlines, such as a recorder, has no slow clients either.
	_ = http.NewResponseController(w).SetWriteDeadline(h.clock.Shown().Add(requestTimeout + writeTimeout))
	ctx, cancel := h.within(req.Context(), requestTimeout)
	defer cancel()
	r := &request{Request: req, handler: h, ctx: ctx, w: w, query: req.URL.Query(), topologies: map[*host]*topology{}}
	err := r.logIn()
	if err == nil {
		err = r.route()
	}
	if err != nil {
		r.refuse(err)
	}
}

// within returns a context that ends with parent, or after d.
func (h *Handler) within(parent context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	stop := h.clock.AfterFunc(d, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// pause waits for d, unless ctx ends first.
func (h *Handler) pause(ctx context.Context, d time.Duration) error {
	over, cancel := h.within(ctx, d)
	defer cancel()
	<-over.Done()
	return ctx.Err()
}

func (h *Handler) nodeName() string { return *h.node.Load() }

// nodeName returns a name in the form of RabbitMQ's, which tools split at the @.
func nodeName(member string) string { return "bourse@" + member }
