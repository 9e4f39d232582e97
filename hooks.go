package bourse

import (
	"context"
	"log/slog"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/offline/repair"
	"github.com/boursemq/bourse/internal/pool"
	"github.com/boursemq/bourse/storage"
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
	backend.SubmitBatch = func(ctx context.Context, broker, messages any) []backend.Submitted {
		b, _ := broker.(*Broker)
		ms, _ := messages.([]Message)
		b.noteOptionsOfAll(ms)
		all := b.backend.Submit(ctx, plainMessages(ms))
		for i := range all {
			all[i].Err = publishError(all[i].Err)
		}
		return all
	}
	backend.PartsOf = func(broker any) backend.Parts {
		b, _ := broker.(*Broker)
		return backend.Parts{
			Backend: b.backend, Clock: b.clock, Log: b.log, NewDir: b.newDir, BeforeClose: b.beforeClose, Outboxes: &b.outboxes,
			JobHealth: b.health, Change: b.change,
		}
	}
}

func init() {
	backend.HealthOf = func(broker any) backend.Health {
		b, _ := broker.(*Broker)
		return b.ownHealth()
	}
}

func init() {
	backend.PublicStats = func(broker any, s *backend.Stats) any {
		b, _ := broker.(*Broker)
		return b.statsOf(s)
	}
}

func init() {
	backend.ConsumerOf = func(subscription any) backend.Consumer {
		s, _ := subscription.(*Subscription)
		return s.from.Current().Consumer
	}
}

func init() {
	backend.UnackedOf = func(delivery any) backend.Unacked {
		d, _ := delivery.(*Delivery)
		return backend.Unacked{Consumer: d.unacked.Consumer, Ticket: d.unacked.Ticket, Deadline: d.unacked.Deadline()}
	}
	pool.UnackedOf = func(delivery any) (*pool.Unacked, *clock.Keeper, *jobhealth.Monitor) {
		d, _ := delivery.(*Delivery)
		if d.b == nil {
			return &d.unacked, d.clock(), nil
		}
		return &d.unacked, d.clock(), d.b.health
	}
}

func init() {
	backend.RecordOf = func(j *backend.Job) any { return recordOf(j) }
}

func init() {
	repair.OnFS = func(ctx context.Context, files storage.FS, shadow func() storage.FS, dir string) (any, error) {
		return repairOn(ctx, files, shadow, dir)
	}
}
