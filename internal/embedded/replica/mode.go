package replica

import (
	"context"
	"time"

	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/consumer"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// Mode is what differs for a replica between a single process and a cluster. Package replicaset has the two implementations. Methods
// that get a machine are called under the replica lock.
type Mode interface {
	commandlog.Cluster
	consumer.Cluster

	// Alone reports whether no other copy of a log exists. Long commands are then prepared without proposing their steps.
	Alone() bool

	// SyncsFirst reports whether the log fsyncs every command before it applies it.
	SyncsFirst() bool

	// AwaitReady returns when this node takes calls. Joining reports whether AwaitReady would block.
	AwaitReady(ctx context.Context) error
	Joining() bool

	// BeforeLead returns nil if a replica that was elected may act as the leader now. Otherwise it returns a function that waits until it
	// may. That function returns false if the broker closes first.
	BeforeLead(number uint64, m *machine.Machine) (wait func() bool)

	// WallCorrection is the correction of the wall clock that the machines follow; see clock.Keeper.Correction. It takes no lock.
	WallCorrection() model.Instant

	// SetRules may propose newer rules. It is called before the command with which this broker begins to lead r.
	SetRules(r *Replica)

	// Lease returns the length of the nodes' leases if this broker is to lead a replica for all nodes. It returns 0 if the broker leads
	// only for its own consumers.
	Lease(number uint64, m *machine.Machine) time.Duration

	// OutageEnded returns when the cluster last regained its quorum, or 0 if this node knows of no outage. It takes no lock.
	OutageEnded() model.Instant

	// Leave removes the consumers of this broker from r, which is about to close.
	Leave(r *Replica)

	// Applied is called for the replica with MetadataNumber: after each batch of commands, and with no entries after a snapshot. It reports
	// whether the goroutines that wait for a change of the state must check again.
	Applied(m *machine.Machine, entries []logapi.Entry, leading bool) (changed bool)

	// IsNew reports whether cmd is a new command, and not one that is being replayed. cmd is nil when the log has just been opened.
	IsNew(cmd []byte) bool

	// NewConsumer returns a consumer ID that was never used before. It returns 0 while this node has no session.
	NewConsumer(r *Replica) model.ConsumerID

	// NodeSession returns the session of this node in a cluster, or 0 while it has none.
	NodeSession() uint32

	// ExpectCheckpointGrowth announces that the next checkpoint will be larger by this many bytes.
	ExpectCheckpointGrowth(bytes int64)
}
