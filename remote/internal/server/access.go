package server

import (
	"context"
	"fmt"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// Action is remote.Action.
type Action string

// The values of Action.
const (
	Connect     Action = "connect"
	Publish     Action = "publish"
	Consume     Action = "consume"
	Configure   Action = "configure"
	Administer  Action = "administer"
	Impersonate Action = "impersonate"
	Bind        Action = "bind"
)

// Access is remote.Access.
type Access struct {
	Client                    string
	Action                    Action
	Queue, Exchange, Schedule string
}

// permit returns ErrDenied unless the Authorize hook allows a. A hook that panics allows nothing.
func (s *Server) permit(a Access) error {
	allowed := s.Authorize == nil
	if !allowed {
		a.Queue = model.DeclaredName(a.Queue)
		_ = s.guard.Call("ServerOptions.Authorize", a.Queue, "", func() { allowed = s.Authorize(a) })
	}
	if allowed {
		return nil
	}
	what := string(a.Action)
	switch preposition := map[Action]string{Publish: " to", Consume: " from"}[a.Action]; {
	case a.Exchange != "":
		what += fmt.Sprintf("%s exchange %.255q", preposition, a.Exchange)
	case a.Schedule != "":
		what += fmt.Sprintf(" schedule %.255q", a.Schedule)
	case a.Action != Connect && a.Action != Administer && a.Action != Impersonate:
		what += fmt.Sprintf("%s queue %.255q", preposition, a.Queue)
	}
	return errtext.Errorf("%w: client %q may not %s; see ServerOptions.Authorize", protocol.ErrDenied, a.Client, what)
}

// may calls permit for the client of this session.
func (c *session) may(a Access) error {
	a.Client = c.who.Name
	return c.permit(a)
}

// mayUse checks the permission for an action on a queue, and that the queue is not exclusive to another client.
func (c *session) mayUse(ctx context.Context, action Action, queue string) error {
	t, err := c.backend.Topology(ctx)
	if err != nil {
		return err
	}
	return c.mayUseIn(t, action, queue)
}

func (c *session) mayUseIn(t *topology.Topology, action Action, queue string) error {
	if err := c.may(Access{Action: action, Queue: queue}); err != nil {
		return err
	}
	if action == Consume {
		if err := c.mayReadDelayed(t, queue); err != nil {
			return err
		}
	}
	return c.checkLockIn(t, queue)
}

// permittedPool returns the queues of a claimed pool from which the client may consume. Otherwise any publisher could exceed the limits of
// a queue with Block.
func (c *session) permittedPool(claimed backend.Pool) backend.Pool {
	if claimed == "" || c.Authorize == nil {
		return claimed
	}
	var permitted []string
	checked := 0
	for queue := range claimed.Queues() {
		checked++
		if checked > protocol.MaxPoolQueues {
			break
		}
		if c.may(Access{Action: Consume, Queue: queue}) == nil {
			permitted = append(permitted, queue)
		}
	}
	return backend.NewPool(permitted...)
}

func (c *session) mayPublishOrConsume(queue string) error {
	if c.may(Access{Action: Publish, Queue: queue}) == nil && (!c.AMQPRules || c.may(Access{Action: Bind, Queue: queue}) == nil) {
		return nil
	}
	return c.may(Access{Action: Consume, Queue: queue})
}

func (c *session) mayPublish(m *model.Message) error {
	err := c.mayPublishTo(m.Exchange, m.RoutingKey)
	for i := 0; err == nil && m.Exchange == "" && i < len(m.MoreKeys); i++ {
		err = c.mayPublishTo("", m.MoreKeys[i])
	}
	if err != nil {
		return err
	}
	return c.mayAuthor(m)
}

func (c *session) mayPublishTo(exchange, key string) error {
	switch {
	case c.Authorize == nil:
		return nil
	case exchange != "":
		return c.may(Access{Action: Publish, Exchange: exchange})
	}
	return c.may(Access{Action: Publish, Queue: key})
}

// mayDeclare checks the permission on what d declares. Unless removes is set, it also checks the permission to publish to wherever d would
// send messages.
func (c *session) mayDeclare(d model.Declaration, removes bool) error {
	var own Access
	var exchange, key string
	switch d := d.(type) {
	case model.Settings:
		if d.DeadLetter.DefaultExchange && !removes { // its dead letters can reach any queue
			if err := c.may(Access{Action: Administer}); err != nil {
				return err
			}
		}
		own = Access{Action: Configure, Queue: d.Name}
		exchange = d.DeadLetter.Exchange
		key = d.DeadLetter.RoutingKey
	case route.Exchange:
		own = Access{Action: Configure, Exchange: d.Name}
		exchange = d.Alternate
	case model.Schedule:
		if !removes {
			if err := c.mayAuthor(&d.Message); err != nil {
				return err
			}
		}
		own = Access{Action: Configure, Schedule: d.Name}
		exchange = d.Message.Exchange
		key = d.Message.RoutingKey
	case route.Binding: // removing a binding also changes what its target receives
		own = Access{Action: Consume, Exchange: d.Exchange}
		exchange = d.Destination
		key = d.Queue
		removes = false
	}
	if err := c.may(own); err != nil || removes || exchange == "" && key == "" {
		return err
	}
	if c.AMQPRules {
		switch d.(type) {
		case route.Binding:
			return c.may(Access{Action: Bind, Exchange: exchange, Queue: key})
		case model.Settings, route.Exchange:
			own.Action = Consume
			if err := c.may(own); err != nil {
				return err
			}
		}
	}
	return c.mayPublishTo(exchange, key)
}

// mayRedirect checks a call that updates existing queues or exchanges. A client that redirects the dead letters of a queue, or the
// unroutable messages of an exchange, could read or drop those messages, and so needs Consume.
func (c *session) mayRedirect(ctx context.Context, ds []model.Declaration) error {
	var t *topology.Topology
	for _, d := range ds {
		read := Access{Action: Consume}
		switch d := d.(type) {
		case model.Settings:
			if access := c.parkedAccess(d.Name); access != nil { // a limit or a TTL drops the dead letters of all queues
				if err := access.CheckAll(ctx); err != nil {
					return err
				}
			}
			read.Queue = d.Name
		case route.Exchange:
			read.Exchange = d.Name
		default:
			continue
		}
		denied := c.may(read)
		if denied == nil {
			continue
		}
		if t == nil {
			// A node of a cluster may not know the latest declarations yet. A dry run makes it catch up.
			if _, err := c.backend.Reconcile(ctx, backend.ReconcileOptions{DryRun: true}, nil); err != nil {
				return err
			}
			var err error
			t, err = c.backend.Topology(ctx)
			if err != nil {
				return err
			}
		}
		if field := redirectedField(t, d); field != "" {
			return errtext.Errorf("change %s: %w", field, denied)
		}
	}
	return nil
}

// redirectedField returns the field by which d would send the messages of an existing queue or exchange elsewhere, or "".
func redirectedField(t *topology.Topology, d model.Declaration) string {
	switch d := d.(type) {
	case model.Settings:
		if have, ok := t.Named(d.Name); ok && have.DeadLetter != d.WithDefaults().DeadLetter {
			return "Queue.DeadLetter"
		}
	case route.Exchange:
		if have, ok := t.Exchange(d.Name); ok && have.Alternate != d.Alternate {
			return "Exchange.Alternate"
		}
	}
	return ""
}
