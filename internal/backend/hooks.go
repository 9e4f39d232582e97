package backend

// Packages such as remote, flow and amqp need more of a public type than its API shows. An exported method would provide that, but users
// could come to depend on it. An internal package cannot name the type either, because the type's package imports it. There are two ways
// around that, and this file has both for package bourse, whose hooks.go is the other end:
//
//   - A handle. The public type embeds a struct of the internal package under an unexported name, and so gains that struct's unexported
//     method. A function such as PartsOf accepts the interface with this method, so the compiler checks its argument. Prefer this way.
//     An amqp.Server has handles too, for packages amqpdefs and view.
//   - A hook: a function variable that the type's package sets when it is initialized, and that passes the public type as any. It is
//     needed to construct a public type, and for a struct that has no room for a handle or that users build themselves.
//
// All hooks stand here, and internal/test/architecture refuses any other. Only package storage lies below this package, so its hooks are in
// logcopy, and Attach is in diskhealth.

import (
	"context"
	"log/slog"

	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/storage"
)

// The hooks of package bourse.
var (
	// NewBroker returns a *bourse.Broker in front of a backend.
	NewBroker func(on Backend, keeper *clock.Keeper, log *slog.Logger) (broker any)
	// MessageOf returns the same memory as a *bourse.Message.
	MessageOf func(message any) *model.Message
	// LocatorOf converts a bourse.Locator.
	LocatorOf func(locator any) Locator
	// RecordOf converts a job to a bourse.JobRecord.
	RecordOf func(*Job) (record any)
	// StatusOf converts a tracked job to a bourse.Status. names is needed only for a dead letter.
	StatusOf func(job *Tracked, names *topology.Topology) (status any)
	// UnackedOf identifies a *bourse.Delivery. It takes no lock and reads no clock.
	UnackedOf func(delivery any) Unacked
	// PartsOfDelivery returns the *pool.Unacked of a *bourse.Delivery, which this package cannot name. Call pool.UnackedOf instead.
	PartsOfDelivery func(delivery any) (unacked any, _ *clock.Keeper, _ *jobhealth.Monitor)
	// RepairOn is bourse.Repair on a given file system, for tests that simulate power cuts. shadow returns a view of files whose changes
	// stay in memory, and report is a bourse.RepairReport.
	RepairOn func(ctx context.Context, files storage.FS, shadow func() storage.FS, dir string) (report any, err error)
)

// Parts is what a bourse.Broker is made of.
type Parts struct {
	Backend Backend
	Clock   *clock.Keeper
	Log     *slog.Logger
	// NewDir says that NewBroker has created the log in Options.Dir, so that no client can depend on an earlier run.
	NewDir bool
	// BeforeClose registers a function that Close calls before it closes the backend. ok is false if Close has already begun.
	BeforeClose func(f func()) (remove func(), ok bool)
	Outboxes    *Outboxes
	JobHealth   *jobhealth.Monitor
	// Change is Backend.Change with the refusals and the advice of Broker.Promote and its like.
	Change func(context.Context, Locator, Change) error
	// Health implements HealthOf.
	Health func() Health
	// PublicStats converts statistics to a bourse.Stats.
	PublicStats func(*Stats) (stats any)
	// SubmitBatch is Broker.SubmitBatch for a []bourse.Message, and keeps what a bourse.Submitted leaves out.
	SubmitBatch func(ctx context.Context, messages any) []Submitted
}

// Broker is a *bourse.Broker.
type Broker interface{ brokerParts() *Parts }

// BrokerHandle makes the type that embeds it a Broker.
type BrokerHandle struct{ parts *Parts }

// NewBrokerHandle returns the handle of a broker. parts must not change once the broker is in use.
func NewBrokerHandle(parts *Parts) BrokerHandle { return BrokerHandle{parts} }

func (h *BrokerHandle) brokerParts() *Parts { return h.parts }

// PartsOf returns the parts of a broker.
func PartsOf(b Broker) Parts { return *b.brokerParts() }

// HealthOf returns the health of a broker without regard to its handlers. Whatever serves or uses a broker must go by this Live, since hung
// handlers fail the liveness probe of a broker that still works.
func HealthOf(b Broker) Health { return b.brokerParts().Health() }

// Subscription is a *bourse.Subscription.
type Subscription interface{ currentConsumer() Consumer }

// SubscriptionHandle makes the type that embeds it a Subscription.
type SubscriptionHandle struct{ current func() Consumer }

// NewSubscriptionHandle returns the handle of a subscription. current returns its consumer, which may be replaced in a cluster.
func NewSubscriptionHandle(current func() Consumer) SubscriptionHandle {
	return SubscriptionHandle{current}
}

func (h *SubscriptionHandle) currentConsumer() Consumer { return h.current() }

// ConsumerOf returns the present consumer of a subscription.
func ConsumerOf(s Subscription) Consumer { return s.currentConsumer() }
