package bourse

// This file lets other packages of the repository reach what the types of this package do not export. internal/backend/hooks.go explains
// how, and why.

import (
	"context"
	"log/slog"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/storage"
)

// These aliases give the embedded handles unexported names.
type (
	brokerHandle       = backend.BrokerHandle
	subscriptionHandle = backend.SubscriptionHandle
)

func init() {
	backend.NewBroker = func(on backend.Backend, keeper *clock.Keeper, log *slog.Logger) any { return brokerOn(on, keeper, log) }
	backend.MessageOf = func(message any) *model.Message {
		m, _ := message.(*Message)
		return m.plain()
	}
	backend.LocatorOf = func(locator any) backend.Locator {
		l, _ := locator.(Locator)
		return l.plain()
	}
	backend.StatusOf = func(job *backend.Tracked, names *topology.Topology) any { return statusOf(job, names) }
	backend.RecordOf = func(j *backend.Job) any { return recordOf(j) }
	backend.UnackedOf = func(delivery any) backend.Unacked {
		d, _ := delivery.(*Delivery)
		return backend.Unacked{Consumer: d.unacked.Consumer, Ticket: d.unacked.Ticket, Deadline: d.unacked.Deadline()}
	}
	backend.PartsOfDelivery = func(delivery any) (any, *clock.Keeper, *jobhealth.Monitor) {
		d, _ := delivery.(*Delivery)
		if d.b == nil {
			return &d.unacked, d.clock(), nil
		}
		return &d.unacked, d.clock(), d.b.health
	}
	backend.RepairOn = func(ctx context.Context, files storage.FS, shadow func() storage.FS, dir string) (any, error) {
		return repairOn(ctx, files, shadow, dir)
	}
}

// setHandle prepares what backend.PartsOf returns for b.
func (b *Broker) setHandle() {
	b.parts = backend.Parts{
		Backend: b.backend, Clock: b.clock, Log: b.log, BeforeClose: b.beforeClose, Outboxes: &b.outboxes, JobHealth: b.health,
		Change: b.change, Health: b.ownHealth, SubmitBatch: b.submitInDetail,
		PublicStats: func(s *backend.Stats) any { return b.statsOf(s) },
	}
	b.brokerHandle = backend.NewBrokerHandle(&b.parts)
}

// submitInDetail implements backend.Parts.SubmitBatch.
func (b *Broker) submitInDetail(ctx context.Context, messages any) []backend.Submitted {
	ms, _ := messages.([]Message)
	ms = b.prepareAll(ms, nil)
	all := b.backend.Submit(ctx, plainMessages(ms))
	for i := range all {
		all[i].Err = publishError(all[i].Err)
	}
	return all
}

// setHandle prepares what backend.ConsumerOf returns for s.
func (s *Subscription) setHandle() {
	s.subscriptionHandle = backend.NewSubscriptionHandle(func() backend.Consumer { return s.from.Current().Consumer })
}
