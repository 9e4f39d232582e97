package embedded

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// CanRelay waits until this node takes calls.
func (b *Broker) CanRelay(ctx context.Context) (maxBodyBytes int, err error) {
	err = b.CheckOpen()
	if err == nil {
		err = b.Mode.AwaitReadyUnlessFull(b.Guard.Shield(ctx))
	}
	return b.opts.MaxBodyBytes, err
}

// relayedPublish is the publisher of Relay.
type relayedPublish struct {
	pub      publication
	stamp    model.Stamp
	done     backend.Outcome
	mayBlock bool
}

func (r *relayedPublish) published(p *publication, err error) { r.done.Published(p.acceptance(), err) }

func (r *relayedPublish) Abandon(why error) { r.pub.abandon(why) }

func (b *Broker) Relay(ctx context.Context, m model.Message, id model.MessageID, mayBlock bool, done backend.Outcome) backend.Abandoner {
	r := &relayedPublish{stamp: storedStamp(*id.Stamp), done: done}
	r.mayBlock = mayBlock
	p := &r.pub
	p.broker = b
	p.owner = r
	p.id = model.MessageID{Instance: id.Instance, Number: id.Number, Stamp: &r.stamp}
	p.message = m
	if err := p.start(ctx, nil); errors.Is(err, backend.ErrWouldBlock) {
		return nil
	} else if err != nil {
		done.Published(model.Acceptance{}, err)
	} else {
		p.submit()
	}
	return r
}

func (b *Broker) RelayAtomic(ctx context.Context, ms []model.Message, first model.MessageID) error {
	ms, ids := backend.SplitGeneratedIDs(ms, first)
	tx := &transaction{broker: b, messages: ms, ids: ids}
	tx.stampRows(ctx)
	return tx.run(ctx)
}

func (b *Broker) ReleaseSchedules(names []string) {
	var ds []model.Declaration
	for _, name := range names {
		if _, exists := b.Routes.Load().Schedule(name); exists {
			ds = append(ds, model.Schedule{Name: name})
		}
	}
	b.scheduler.wait.declared(ds)
}

func (b *Broker) Servers() *backend.Servers { return &b.servers }

func (b *Broker) Disconnect(_ context.Context, client string) error {
	if err := b.CheckOpen(); err != nil || b.servers.Disconnect(client) {
		return err
	}
	return engine.ErrNotFound
}
