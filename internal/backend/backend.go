package backend

import (
	"context"
	"errors"
	"log/slog"

	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Backend is the place where the queues of a broker live.
type Backend interface {
	Proposer
	Source
	Querier
	GroupReader
	GroupController
	Jobs
	Maintainer
	Follower
	Relayer
	OutboxTarget
	Leaser
	Flows

	// HandOver announces Close: a cluster node transfers the leadership of its Raft groups. It may be called more than once.
	HandOver()

	// Close completes the accepted publishes, ends all consumers and requeues their deliveries without a failure. It is called once.
	Close() error
}

// Flusher is implemented by a Backend that depends on another process to complete its publishes. Shutdown passes its context to it.
type Flusher interface {
	// Flush waits until the publishes and acks so far no longer need this process, or until ctx ends. If ctx can never end it does not
	// wait, since the other process may never answer.
	Flush(ctx context.Context)
}

// CloseLimiter is implemented by a Backend whose Close may wait for other processes.
type CloseLimiter interface {
	// LimitClose makes Close give up soon after ctx has ended, even if Close is already running. stop removes the limit, and reports
	// whether it has taken effect.
	LimitClose(ctx context.Context) (stop func() (cutShort bool))
}

// Remote is implemented by a Backend whose queues are in another process.
type Remote interface {
	// Sessions returns how many sessions with a server have begun. The exclusive queues of a session end with it.
	Sessions() uint64
}

// Tenure returns a number that changes when a broker loses its exclusive queues. The session of a node would not do: it is 0 during a
// lapse, in which a declaration may already wait for the next tenure, and may be the same afterwards.
func Tenure(b Backend) uint64 {
	if remote, ok := b.(Remote); ok {
		return remote.Sessions()
	}
	return uint64(b.Traits().Lapses)
}

// Reattacher is implemented by a Source whose queues are in another process, so that its subscriptions can outlast their session.
type Reattacher interface {
	// Reattach is Attach for the successor of a consumer that was lost with its session. It fails with ErrOtherBroker if the server has
	// another broker by now, whose queue IDs stand for other queues.
	Reattach(ctx context.Context, lost Consumer, queue string, opts AttachOptions, listener Listener) (Consumer, error)
	// Explain adds ErrDisconnected and its reason to the error of a context, if there is no connection to a server.
	Explain(err error) error
}

// Follower returns the declared exchanges, queues, bindings and schedules.
type Follower interface {
	// Topology returns an immutable snapshot. A client asks its server; any other backend neither waits nor fails.
	Topology(ctx context.Context) (*topology.Topology, error)

	// CurrentTopology is Topology with every change that was confirmed before the call, on any node. In a cluster it waits for a quorum,
	// and fails with ErrNoQuorum if ctx ends first.
	CurrentTopology(ctx context.Context) (*topology.Topology, error)

	// Session returns the owner of this broker's exclusive queues in that snapshot. It never waits.
	Session() model.SessionID

	// Known returns the topology as far as it is known without asking a server. It is cheap.
	Known() *topology.Topology
}

// ErrUnreadableTopology is in the error of Topology if the server runs a later release, and uses what this one does not know.
var ErrUnreadableTopology = errors.New("this client cannot read the server's declarations; upgrade it")

// LatestTopology waits briefly for the current topology, and otherwise returns the last known one, which may be empty. It is for
// callers that have no error to return, and for refreshing a cache.
func LatestTopology(b Backend, log *slog.Logger) *topology.Topology {
	ctx, cancel := b.Briefly(context.Background())
	defer cancel()
	t, err := b.Topology(ctx)
	if errors.Is(err, ErrUnreadableTopology) {
		log.Error("the server's declarations cannot be read; upgrade this client", "err", errtext.Unnamed(err.Error()))
	}
	if err != nil {
		return b.Known()
	}
	return t
}
