package embedded

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// CanRelay takes the program's word for an engine that cannot tell the releases of its replicas: starting a server is its choice.
func (n *Node) CanRelay(ctx context.Context) (maxBodyBytes int, err error) {
	err = n.CheckOpen()
	if _, knows := n.engine.(engine.Upgrader); knows && err == nil {
		err = n.Mode.Need(ctx, engine.FeatureClients, "remote.Server")
	}
	return n.opts.MaxBodyBytes, err
}

// relayedPublish is the publisher of Relay.
type relayedPublish struct {
	pub     publication
	id      model.MessageID
	stamp   model.Stamp
	done    backend.Outcome
	patient bool
}

func (r *relayedPublish) published(p *publication, err error) { r.done.Published(p.duplicate, err) }

func (r *relayedPublish) Abandon(why error) { r.pub.abandon(why) }

func (n *Node) Relay(ctx context.Context, m model.Message, id model.MessageID, patient bool, done backend.Outcome) backend.Abandoner {
	r := &relayedPublish{id: model.MessageID{Instance: id.Instance, Number: id.Number}, stamp: *id.Stamp, done: done}
	r.patient = patient
	p := &r.pub
	p.node = n
	p.owner = r
	r.id.Stamp = &r.stamp
	p.message = m
	if err := p.start(ctx, nil); errors.Is(err, backend.ErrWouldBlock) {
		return nil
	} else if err != nil {
		done.Published(false, err)
	} else {
		p.submit()
	}
	return r
}

func (n *Node) RelayAtomic(ctx context.Context, ms []model.Message, first model.MessageID) error {
	return (&transaction{node: n, messages: ms, first: first}).run(ctx)
}

func (n *Node) ReleaseSchedules(names []string) {
	var ds []model.Declaration
	for _, name := range names {
		if _, exists := n.Routes.Load().Schedule(name); exists {
			ds = append(ds, model.Schedule{Name: name})
		}
	}
	n.scheduler.wait.declared(ds)
}

func (n *Node) Servers() *backend.Servers { return &n.servers }

func (n *Node) Disconnect(_ context.Context, client string) error {
	if err := n.CheckOpen(); err != nil || n.servers.Disconnect(client) {
		return err
	}
	return engine.ErrNotFound
}
