package commandlog

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/embedded/brokerenv"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

// Log is the log of one replica. Its methods may be called concurrently, once Open has returned.
type Log struct {
	lastValues payload.LastCommand

	env     *brokerenv.Env
	cluster Cluster
	number  uint64
	kind    Kind

	// Open sets these four.
	direct.Shared
	engine logapi.Log
	local  *localengine.Log
	reader payload.Reader

	queueGone atomic.Bool // the log was closed because its queue was deleted

	errorTextBytes atomic.Int64 // the error texts since the disk last had space; see AdmitErrorText

	probe probe
}

// Kind says where a log keeps its commands, and what for.
type Kind byte

// The kinds of logs.
const (
	Stored    Kind = iota // the engine stores the log
	Transient             // the log is in memory, and holds a transient queue
	Overlay               // the log is in memory, and holds the transient messages of a durable queue
	Local                 // the log is in the memory of one node of a cluster, and holds its exclusive queues
)

// Cluster is what a Log needs to know about the other nodes. A single process implements it too.
type Cluster interface {
	// AnyNode reports whether all nodes take calls, and not only the leader. It changes from false to true at most once.
	AnyNode() bool

	// KnowsTime reports whether the broker's clock has the time that the log of a group keeps. It takes no lock.
	KnowsTime(group uint64) bool

	// UnlessDiskFull calls wait, which blocks until this node has caught up with the cluster or the context ends. A node with a full disk
	// may not catch up until somebody enlarges its volume. So on such a node the call fails after the length of a lease, with ErrNoQuorum
	// and ErrDiskFull. wait may be called more than once.
	UnlessDiskFull(ctx context.Context, wait func(context.Context) error) error

	// LowOnSpace reports whether the cluster refuses publishes for lack of disk space.
	LowOnSpace() bool

	// Stalled reports whether a Raft group has lost its majority while the cluster goes on, and whether that can happen to it at all. It
	// takes no replica lock.
	Stalled(group uint64) (is, can bool)
}

// New returns the log of the replica with that number. Nothing may be proposed before Open.
func New(env *brokerenv.Env, cluster Cluster, number uint64, kind Kind) *Log {
	return &Log{env: env, cluster: cluster, number: number, kind: kind}
}

// Open connects l to the log that the engine has opened. The caller holds the replica lock.
func (l *Log) Open(log logapi.Log) {
	l.engine = log
	l.Shared = direct.SharedOf(log)
	l.reader.Log = log
	if local, ok := log.(*localengine.Log); ok {
		l.reader.Store = local.Store()
		l.local = local
	}
}

// IsOpen reports whether Open has been called. Until then the engine replays the log. A caller that may run at the same time as Open must
// hold the replica lock.
func (l *Log) IsOpen() bool { return l.engine != nil }

// Number returns the number of the replica, by which the engine knows its log.
func (l *Log) Number() uint64 { return l.number }

// InMemory reports whether the log is in memory, so that its messages are lost when it closes.
func (l *Log) InMemory() bool { return l.kind != Stored }

// HoldsBodies reports whether the bodies count against the memory limit. That is also true of the log of a broker in memory.
func (l *Log) HoldsBodies() bool { return l.InMemory() || l.local != nil && l.local.InMemory() }

// IsLocal reports whether the log holds the local queues of a node, which may be another one.
func (l *Log) IsLocal() bool { return l.kind == Local }

// FollowsRules reports whether the rules of the log change by commands. Other logs always have the latest rules.
func (l *Log) FollowsRules() bool { return l.kind == Stored || l.kind == Local }

// IsOverlay reports whether the log holds the transient messages of a durable queue.
func (l *Log) IsOverlay() bool { return l.kind == Overlay }

// Engine returns the engine's log. Its errors are those of the engine, see OrGone.
func (l *Log) Engine() logapi.Log { return l.engine }

// Local returns the engine's log if that is the write-ahead log of a single process, and nil otherwise. A record in such a log can be
// amended until it is written.
func (l *Log) Local() *localengine.Log { return l.local }

// SetQueueGone records whether the log is being closed because its queue was deleted.
func (l *Log) SetQueueGone(gone bool) { l.queueGone.Store(gone) }

// QueueGone returns what SetQueueGone has recorded.
func (l *Log) QueueGone() bool { return l.queueGone.Load() }

// OrGone replaces ErrClosed with the reason why the log was closed: ErrQueueGone if its queue was deleted, or Env.LostLog if it is an
// overlay and this node no longer leads the durable queue. Other errors are returned unchanged.
func (l *Log) OrGone(err error) error {
	if errors.Is(err, engine.ErrClosed) && l.queueGone.Load() {
		return engine.ErrQueueGone
	}
	if l.kind == Overlay && errors.Is(err, engine.ErrClosed) && !l.env.Closing.Load() {
		return l.env.LostLog
	}
	return err
}

// Compress returns the compressed body, or nil if body is to be stored as it is. A log in memory never compresses.
func (l *Log) Compress(body []byte) *model.Compressed {
	if l.InMemory() {
		return nil
	}
	return l.env.Compress(body)
}

// Reader returns the reader of the messages in the log.
func (l *Log) Reader() *payload.Reader { return &l.reader }

// ReadMessage is payload.Reader.Read, and also sets m.Transient.
func (l *Log) ReadMessage(in *payload.Slab, ref logapi.Ref, part uint8, size uint32, m *model.Message) ([]model.Death, error) {
	deaths, err := l.reader.Read(in, ref, part, size, m)
	m.Transient = l.InMemory() && err == nil
	return deaths, err
}

// Values returns a reader for the values of one query.
func (l *Log) Values() *payload.Values {
	return &payload.Values{Reader: l.Reader(), Shared: &l.lastValues}
}
