package client

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/guard"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// Target is one server.
type Target struct {
	Name string
	Dial func(context.Context) (net.Conn, error) // including TLS
}

// Config says how a Client finds its servers.
type Config struct {
	Targets    func(context.Context) ([]Target, error) // called for each attempt, since names may resolve differently
	Tokens     *Tokens                                 // nil: the client has no token
	Near       string                                  // a queue whose nodes are preferred; "": none
	MaxBackoff time.Duration
	Clock      *clock.Keeper
	Log        *slog.Logger

	// Operator makes the client announce protocol.FeatureOperator.
	Operator bool
	// SameHost means that no network lies between the client and its server. The server then lets a lease expire only if the client's
	// process is not running, so the client can wait for a suspended server without cancelling its handlers.
	SameHost bool
	// Suspended, if set, is the function of that name. It is nil with SameHost, where the server sleeps when its client does.
	Suspended func() (total time.Duration, known bool)
	// Unreachable, if set, is called when no server has answered. An error fails all calls until a later attempt succeeds.
	Unreachable func(context.Context) (retryNow bool, err error)
	// Own, if set, returns the health of the server if this process runs it.
	Own func() (h backend.Health, ok bool)
	// Closed, if set, is the last step of Close.
	Closed func() error
}

// Client implements backend.Backend.
type Client struct {
	// The fields up to maxBodyBytes do not change after New.
	Config
	guard   guard.Guard
	ctx     context.Context // cancelled when Close stops waiting for the server
	cancel  context.CancelFunc
	closing chan struct{} // closed under mu when Close begins
	running sync.WaitGroup
	servers backend.Servers

	maxBodyBytes atomic.Int64 // the limit of the most recent server
	accepted     atomic.Bool  // a server has accepted this client at least once
	consumerIDs  atomic.Uint64
	hellos       atomic.Uint64 // for protocol.Hello.Attempt
	topology     topologyCache
	schedules    scheduleNames
	shares       callShares
	problems     problemReports
	leaseClock   leaseClock
	carrier      carrier
	busy         atomic.Int64  // busy consumers, including the unsettled deliveries of Get; see idle.go
	sessions     atomic.Uint64 // how many have begun
	dropping     atomic.Int32  // calls of drop that have not given their consumers to carrier yet

	mu           sync.Mutex
	session      *session // nil: there is none
	replaces     string   // the secret of the previous session, if its server may still have it
	connErr      error    // why there is no connection; nil while there is one
	since        time.Time
	refusal      error         // set if the servers refuse the client, so that waiting will not help
	changed      chan struct{} // closed and replaced when one of the fields above changes
	lastID       uint64
	requests     map[uint64]*request
	budgets      [3]protocol.Budget                // by request.class
	reserved     map[protocol.Lane]protocol.Budget // see admitsLocked
	room         chan struct{}                     // closed when a request leaves a budget; nil if nothing is waiting
	sender       *sender
	broker       knownBroker
	busiestQueue busiestQueue
	dropped      droppedPublishes
	outageLogged bool // the loss of the connection has been logged
}

var errNotYet = errors.New("no attempt has ended yet")

// New returns a client that connects in the background.
func New(cfg Config) *Client {
	c := &Client{
		Config: cfg, guard: guard.Guard{Log: cfg.Log}, closing: make(chan struct{}), changed: make(chan struct{}),
		connErr: errNotYet, since: time.Now(), requests: map[uint64]*request{}, reserved: map[protocol.Lane]protocol.Budget{},
		shares: newCallShares(),
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.maxBodyBytes.Store(model.MaxBodyBytes)
	c.leaseClock.init(cfg.Suspended)
	c.carrier.all = map[*consumer]struct{}{}
	c.broker.retired = map[uint64]bool{}
	c.running.Go(c.run) // ends with Close
	if c.Tokens.renewable() {
		c.running.Go(c.keepTokenFresh) // ends when Close begins
	}
	return c
}

func (c *Client) changeLocked() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// Await waits until the client is connected, and returns nil. With firstAttempt it also returns nil once an attempt has found no server. If
// the servers refuse the client, it returns their error. If ctx ends first, the error says why there is no connection.
func (c *Client) Await(ctx context.Context, firstAttempt bool) error {
	ctx = c.guard.Shield(ctx)
	for {
		c.mu.Lock()
		connErr, refusal, changed := c.connErr, c.refusal, c.changed
		c.mu.Unlock()
		if refusal != nil || connErr == nil || firstAttempt && !errors.Is(connErr, errNotYet) {
			return refusal
		}
		select {
		case <-changed:
		case <-c.closing:
			return engine.ErrClosed
		case <-ctx.Done():
			return disconnected(connErr, ctx.Err())
		}
	}
}

// disconnected is the error of a call that has waited for a connection until its context ended.
func disconnected(connErr, why error) error {
	return errtext.Errorf("%w (%s): %w", protocol.ErrDisconnected, errtext.Unnamed(connErr.Error()), why)
}

func (c *Client) isClosing() bool { return chans.IsClosed(c.closing) }

// Health reports the client as live whatever the state of a server in another process, since restarting this process would not help.
func (c *Client) Health() backend.Health {
	if c.Own != nil {
		if h, ok := c.Own(); ok && !h.Live {
			return h
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	h := backend.Health{Live: true, SafeToStop: true}
	if c.broker.change != nil {
		h.BrokerChanged = errtext.Unnamed(c.broker.change.Error())
	}
	switch s := c.session; {
	case c.connErr != nil:
		h.WhyNotReady = "not connected to a server: " + errtext.Unnamed(c.connErr.Error())
	case s.link.Silence() > s.lease:
		h.WhyNotReady = "the server does not answer; is its process suspended?"
	case !s.health.Ready:
		h.WhyNotReady = "the server is not ready: " + s.health.WhyNotReady
	default:
		h.Ready = true
	}
	return h
}

// Sessions implements backend.Remote.
func (c *Client) Sessions() uint64 { return c.sessions.Load() }

func (*Client) Traits() backend.Traits { return backend.Traits{Waits: true, Resumes: true} }

func (c *Client) Servers() *backend.Servers { return &c.servers }
