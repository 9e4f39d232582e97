package backend

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// EarlyConfirmer is implemented by a Backend that may confirm a transient message before it is stored. A server asks it before a client
// moves to another server. The client's next messages would otherwise overtake its earlier ones.
type EarlyConfirmer interface {
	// ConfirmsEarly reports whether it does. The result never changes.
	ConfirmsEarly() bool
	// AwaitConfirmed waits for up to half a second, and reports whether all messages that were confirmed before the call have arrived.
	AwaitConfirmed() (all bool)
}

// Relayer is what a server needs to act for clients in other processes.
type Relayer interface {
	// CanRelay returns nil once all replicas can store a model.Stamp, and the largest body that a publish may have.
	CanRelay(ctx context.Context) (maxBodyBytes int, err error)

	// BodyLimit returns that size without waiting. A client knows the limit of its last server, and before the first model.MaxBodyBytes.
	BodyLimit() int

	// Relay is PublishAsync for a message whose ID and stamp come from a client. done gets the outcome once, and must not block. Unlike
	// with PublishAsync, the publish can be abandoned while it waits at a full queue. If too many publishes already wait at full queues, a
	// further publish to such a queue blocks. So does one to a long queue while failed jobs fill the memory. If mayBlock is false,
	// Relay then does nothing and returns nil.
	Relay(ctx context.Context, m model.Message, id model.MessageID, mayBlock bool, done Outcome) Abandoner

	// RelayAtomic is PublishAtomic. The messages have consecutive stamps, beginning with that of first. For their IDs see
	// WithGeneratedIDs.
	RelayAtomic(ctx context.Context, ms []model.Message, first model.MessageID) error

	// ReleaseSchedules ends Options.ScheduleWait for the schedules that a client declared before this backend started.
	ReleaseSchedules(names []string)

	// Identity returns that of the data. Only its first call may wait.
	Identity() Identity

	// Servers returns the servers whose clients appear in Stats.
	Servers() *Servers
}

// Outcome receives the outcome of a relayed publish.
type Outcome interface {
	// Published is called once.
	Published(accepted model.Acceptance, err error)
}

// Abandoner is a publish in flight, or a watch.
type Abandoner interface {
	// Abandon ends a watch with why. It ends a publish that waits at full queues with ErrQueueFull and why. In both cases the outcome is
	// still reported.
	Abandon(why error)
}

// ClientStats is bourse.ClientStats.
type ClientStats struct {
	ID, Name, Address    string
	Program, Host        string
	PID                  int
	Since                time.Time
	Connected            bool
	Published, Delivered uint64
	Pending              int
	Consumers            []ClientConsumer
	TokenExpires         time.Time
	PreviousSecret       bool
	AwaitedQueues        []string
}

// ClientConsumer is bourse.ClientConsumer.
type ClientConsumer struct {
	ID, Queue         string
	Prefetch, Unacked int
}

// Server is a server of package remote, as its backend sees it.
type Server interface {
	Clients() []ClientStats
	// Disconnect ends the session of a client, and returns false if the server has none with that id.
	Disconnect(id string) bool
}

// Servers lists the servers of one backend. The zero value is ready for use.
type Servers struct {
	mu  sync.Mutex // guards all, whose array is never modified; leaf lock
	all []Server

	Owners ConsumerOwners // the connections of AMQP servers
}

// Add lists a server until remove is called.
func (s *Servers) Add(server Server) (remove func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all = append(slices.Clip(s.all), server)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.all = slices.DeleteFunc(slices.Clone(s.all), func(other Server) bool { return other == server })
	}
}

func (s *Servers) list() []Server {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all
}

// Clients returns the clients of all servers, oldest first.
func (s *Servers) Clients() (all []ClientStats) {
	for _, server := range s.list() {
		all = append(all, server.Clients()...)
	}
	slices.SortStableFunc(all, func(a, b ClientStats) int { return a.Since.Compare(b.Since) })
	return all
}

// Disconnect is Server.Disconnect on all servers.
func (s *Servers) Disconnect(id string) bool {
	return slices.ContainsFunc(s.list(), func(server Server) bool { return server.Disconnect(id) })
}

// ConsumerOwner is a connection with consumers, other than a client of package remote.
type ConsumerOwner interface {
	// DescribeConsumer returns a name by which a person can find a consumer of a queue or shard, or "" if it belongs to someone else.
	DescribeConsumer(queue string, id model.ConsumerID) string
}

// ConsumerOwners is a set of ConsumerOwner. The zero value is ready for use.
type ConsumerOwners struct {
	mu  sync.Mutex // guards all; leaf lock
	all map[ConsumerOwner]bool
}

// Add lists an owner until Remove.
func (o *ConsumerOwners) Add(owner ConsumerOwner) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.all == nil {
		o.all = map[ConsumerOwner]bool{}
	}
	o.all[owner] = true
}

// Remove undoes Add.
func (o *ConsumerOwners) Remove(owner ConsumerOwner) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.all, owner)
}

// DescribeConsumer is ConsumerOwner.DescribeConsumer on all owners.
func (o *ConsumerOwners) DescribeConsumer(queue string, id model.ConsumerID) string {
	o.mu.Lock()
	all := slices.Collect(maps.Keys(o.all))
	o.mu.Unlock()
	for _, owner := range all {
		if name := owner.DescribeConsumer(queue, id); name != "" {
			return name
		}
	}
	return ""
}

// Connection is implemented by a Backend whose queues are in another process.
type Connection interface {
	// Await returns nil when there is a connection, or with firstAttempt when an attempt has found no server. Otherwise it returns the
	// refusal of a server, or ErrDisconnected when ctx ends. If ctx has already ended, it reports the current state.
	Await(ctx context.Context, firstAttempt bool) error
}

// ProblemReporter is implemented by a Backend whose queues are in another process, which should know the job problems of this one.
type ProblemReporter interface {
	// ReportProblems keeps the server informed of the result of list, until that is empty. It does not block.
	ReportProblems(list func() []model.JobProblem)
}

type takeoverKey struct{}

// ForTakeover returns the context with which a process opens a shared directory that has lost its owner. If a broker elsewhere has taken
// over the bucket meanwhile, such a process must not restore the directory, which would displace that broker.
func ForTakeover(ctx context.Context) context.Context {
	return context.WithValue(ctx, takeoverKey{}, true)
}

// IsTakeover reports whether ctx comes from ForTakeover.
func IsTakeover(ctx context.Context) bool { return ctx.Value(takeoverKey{}) != nil }

type operatorKey struct{}

// ForOperator returns a context with which remote.Dial makes a client that only shows and changes the members of a cluster. A node
// accepts such a client although it cannot serve others yet.
func ForOperator(ctx context.Context) context.Context {
	return context.WithValue(ctx, operatorKey{}, true)
}

// IsForOperator reports whether ctx comes from ForOperator.
func IsForOperator(ctx context.Context) bool { return ctx.Value(operatorKey{}) != nil }
