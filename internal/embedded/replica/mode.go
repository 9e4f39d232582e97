package replica

import (
	"context"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// Mode is what differs for a replica between a single process, a cluster, and an engine that takes calls only at the leader. Package
// cluster has the three implementations. Methods that get a machine are called under Replica.mu.
type Mode interface {
	// Alone reports whether no other copy of a log exists. Long commands are then prepared in place.
	Alone() bool

	// AnyNode reports whether all nodes take calls, and not only the leader. It changes from false to true at most once.
	AnyNode() bool

	// SyncsFirst reports whether the log fsyncs every command before it applies it.
	SyncsFirst() bool

	// AwaitEntry returns when this node takes calls. Waits reports whether it would block.
	AwaitEntry(ctx context.Context) error
	Waits() bool

	// Need returns nil if the broker can use a feature for field. It is called after AwaitEntry.
	Need(ctx context.Context, f engine.Feature, field string) error

	// UnlessDegraded calls wait, which waits for this node to follow the cluster until its context ends. A node with a full disk may not
	// follow until somebody enlarges a volume, so after a lease the error is ErrNoQuorum and ErrDiskFull. wait may be called again.
	UnlessDegraded(ctx context.Context, wait func(context.Context) error) error

	// BeforeLead returns nil if a replica that was elected may act as the leader now. Otherwise it returns a function that waits for that,
	// and returns false if the broker closes.
	BeforeLead(number uint64, m *machine.Machine) (wait func() bool)

	// SetRules is called before the command with which this broker begins to lead r.
	SetRules(r *Replica)

	// Lease is the lease of node sessions if this broker is to lead a replica for all nodes. With 0 it leads for its own consumers.
	Lease(number uint64, m *machine.Machine) time.Duration

	// Leave removes the consumers of this broker from r, which is about to close.
	Leave(r *Replica)

	// Applied is called for replica 1 after commands, and with no entries after a snapshot. It reports whether waiters must check again.
	Applied(m *machine.Machine, entries []engine.Entry, leading bool) (changed bool)

	// IsNew reports whether cmd is not from a replay. cmd is nil when the log has just been opened.
	IsNew(cmd []byte) bool

	// NewConsumer returns an id that was never used before. It is 0 while this node has no session.
	NewConsumer(r *Replica) model.ConsumerID

	// NodeSession returns the session of this node in a cluster, and 0 while it has none.
	NodeSession() uint32

	// Lifetime returns a context that ends when a consumer's session does.
	Lifetime(model.ConsumerID) context.Context

	// Holds reports whether a delivery with that deadline still belongs to a consumer of a node.
	Holds(consumer model.ConsumerID, deadline model.Instant) bool

	// Scarce reports whether a cluster refuses publishes for lack of disk space.
	Scarce() bool

	// Foresee announces that the next checkpoint grows by this many bytes.
	Foresee(bytes int64)
}
