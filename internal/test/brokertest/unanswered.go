package brokertest

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// ErrUnanswered is the error of the queries that an Outage fails.
var ErrUnanswered = errors.New("the query got no answer")

// Outage selects the queries that fail. All other calls work, as they do when a server is too slow for a short timeout.
type Outage struct{ Stats, Topology atomic.Bool }

// WithOutage returns a view of b whose queries can be made to fail. Close b, not the view.
func WithOutage(b *bourse.Broker) (*bourse.Broker, *Outage) {
	parts := backend.PartsOf(b)
	u := &unanswering{Backend: parts.Backend}
	view, _ := backend.NewBroker(u, parts.Clock, parts.Log).(*bourse.Broker)
	return view, &u.outage
}

type unanswering struct {
	backend.Backend
	outage Outage
}

func (u *unanswering) Topology(ctx context.Context) (*topology.Topology, error) {
	if u.outage.Topology.Load() {
		return nil, ErrUnanswered
	}
	return u.Backend.Topology(ctx)
}

func (u *unanswering) CurrentTopology(ctx context.Context) (*topology.Topology, error) {
	if u.outage.Topology.Load() {
		return nil, ErrUnanswered
	}
	return u.Backend.CurrentTopology(ctx)
}

func (u *unanswering) Stats(ctx context.Context) (backend.Stats, error) {
	if u.outage.Stats.Load() {
		return backend.Stats{}, ErrUnanswered
	}
	return u.Backend.Stats(ctx)
}

func (u *unanswering) QueueStats(ctx context.Context, queue string) (backend.QueueStats, error) {
	if u.outage.Stats.Load() {
		return backend.QueueStats{}, ErrUnanswered
	}
	return u.Backend.QueueStats(ctx, queue)
}

func (u *unanswering) Activity(ctx context.Context, queues []string) (backend.Activity, error) {
	if u.outage.Stats.Load() {
		return backend.Activity{}, ErrUnanswered
	}
	return u.Backend.Activity(ctx, queues)
}

func (u *unanswering) Consumers(ctx context.Context, queue string) ([]model.ConsumerStats, error) {
	if u.outage.Stats.Load() {
		return nil, ErrUnanswered
	}
	return u.Backend.Consumers(ctx, queue)
}

// WithOldMember returns b as a cluster that has a member of the last release.
func WithOldMember(b *bourse.Broker) *bourse.Broker {
	parts := backend.PartsOf(b)
	mixed, _ := backend.NewBroker(oldMember{parts.Backend}, parts.Clock, parts.Log).(*bourse.Broker)
	return mixed
}

type oldMember struct{ backend.Backend }

func (oldMember) NeedSafeDefaults(context.Context) error { return bourse.ErrInvalid }
