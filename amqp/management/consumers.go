package management

import (
	"errors"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/view"
)

// consumer is an AMQP consumer with its channel.
type consumer struct {
	*view.Consumer
	channel channel
}

// consumers returns the wanted consumers on the connections that the user may see.
func (r *request) consumers(wanted func(consumer) bool) (items []item, _ error) {
	connections, err := r.connections()
	if err != nil {
		return nil, err
	}
	type queueName struct{ vhost, queue string }
	standbys := map[queueName]map[string]bool{}
	for _, ch := range channelsOf(connections...) {
		for i := range ch.Consumers {
			k := consumer{Consumer: &ch.Consumers[i], channel: ch}
			if !wanted(k) {
				continue
			}
			of := queueName{ch.conn.VHost, k.Queue}
			standby, known := standbys[of]
			if !known {
				var err error
				standby, err = r.standbys(of.vhost, of.queue)
				if err != nil {
					return nil, err
				}
				standbys[of] = standby
			}
			items = append(items, item{build: func() object { return r.consumerObject(k, standby) }})
		}
	}
	return items, r.ctx.Err()
}

// standbys says for the ID of each subscription whether it waits. It returns nil unless the queue has a single active consumer.
func (r *request) standbys(vhost, queue string) (map[string]bool, error) {
	v := r.handler.server.VHost(vhost)
	if v == nil {
		return nil, nil
	}
	q, err := v.Broker().QueueContext(r.ctx, queue)
	if errors.Is(err, bourse.ErrNotFound) {
		return nil, nil
	}
	if err != nil || !q.SingleActiveConsumer {
		return nil, err
	}
	standby := map[string]bool{}
	all, err := v.Broker().ConsumersContext(r.ctx, queue)
	if err != nil && !errors.Is(err, bourse.ErrNoQuorum) { // A queue that is down has no active consumer.
		return nil, err
	}
	for _, c := range all {
		standby[c.ID] = c.Standby
	}
	return standby, nil
}

func (r *request) consumerObject(k consumer, standby map[string]bool) object {
	status := "up"
	if waits, known := standby[k.Subscription.ID()]; known && !waits {
		status = "single_active"
	} else if standby != nil {
		status = "waiting"
	}
	arguments := object{}
	if k.Priority != 0 {
		arguments["x-priority"] = k.Priority
	}
	c := k.channel.conn
	ch := object{
		"name": k.channel.name(), "number": k.channel.Number, "connection_name": c.Name, "user": c.User, "node": r.handler.nodeName(),
	}
	ch["peer_host"], ch["peer_port"] = hostAndPort(c.Peer)
	return object{
		"consumer_tag": k.Tag, "queue": object{"name": k.Queue, "vhost": c.VHost}, "channel_details": ch, "arguments": arguments,
		"ack_required": !k.NoAck, "exclusive": k.Exclusive, "prefetch_count": k.Prefetch, "active": status != "waiting",
		"activity_status": status,
	}
}

// consumerDetails returns the consumers that an object lists. It is empty rather than nil, and as long as a page at most.
func (r *request) consumerDetails(wanted func(consumer) bool) ([]object, error) {
	items, err := r.consumers(wanted)
	all := []object{}
	for _, next := range items[:min(len(items), maxPageSize)] {
		all = append(all, next.build())
	}
	return all, err
}

func (r *request) listConsumers() error {
	if name := r.path["vhost"]; name != "" && r.handler.server.VHost(name) == nil {
		return errNotFound
	}
	items, err := r.consumers(func(consumer) bool { return true })
	if err != nil {
		return err
	}
	return r.list(items)
}
