package management

import (
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
)

// totals are the sums over the queues of a virtual host.
type totals struct {
	figures
	queues, consumers int
	incomplete        bool // a queue is down, or the broker is not ready
}

func (t *totals) add(q *queue) {
	t.figures.add(q)
	t.queues++
	t.consumers += q.consumers()
	t.incomplete = t.incomplete || q.down
}

// totalsOf returns the totals of each virtual host, and of all together. Probes ask for them, so a broker that is not ready is no error.
func (r *request) totalsOf(hosts []*host) (each map[*host]*totals, sum totals, _ error) {
	each = map[*host]*totals{}
	queues, err := r.measure(func() (all []queue, _ error) {
		for _, v := range hosts {
			some, err := v.queues(r.ctx)
			each[v] = &totals{incomplete: err != nil}
			all = append(all, some...)
		}
		return all, r.ctx.Err()
	})
	for _, t := range each {
		sum.incomplete = sum.incomplete || t.incomplete
	}
	for i := range queues {
		q := &queues[i]
		each[q.host].add(q)
		sum.add(q)
	}
	return each, sum, err
}

func (r *request) vhostObject(v *host, t *totals) object {
	state := "running"
	if v.ready() != nil {
		state = "stopped"
	}
	o := object{
		"name": v.Name(), "description": "", "tags": []string{}, "tracing": false, "default_queue_type": v.DefaultQueueType(),
		"metadata":      object{"description": "", "tags": []string{}, "default_queue_type": v.DefaultQueueType()},
		"cluster_state": object{r.handler.nodeName(): state},
	}
	if !t.incomplete {
		maps.Copy(o, t.lengths())
		o["message_stats"] = t.messageStats()
	}
	return o
}

func (r *request) listVHosts() error {
	hosts := r.handler.hostsWith(r.user.seesTotals)
	each, _, err := r.totalsOf(hosts)
	if err != nil {
		return err
	}
	var items []item
	for _, v := range hosts {
		items = append(items, item{name: v.Name(), build: func() object { return r.vhostObject(v, each[v]) }})
	}
	return r.pagedList(items)
}

// administeredVHost is like vhost, for the routes that RabbitMQ keeps to administrators.
func (r *request) administeredVHost() (*host, error) {
	if !r.user.administrator {
		return nil, forbidden("Not administrator user")
	}
	return r.vhost()
}

func (r *request) showVHost() error {
	v, err := r.administeredVHost()
	if err != nil {
		return err
	}
	each, _, err := r.totalsOf([]*host{v})
	if err != nil {
		return err
	}
	return r.answer(r.vhostObject(v, each[v]))
}

// putVHost succeeds if there is nothing to change. Libraries such as rascal assert their virtual host at each start.
func (r *request) putVHost() error {
	v, err := r.administeredVHost()
	if errors.Is(err, errNotFound) {
		return r.readOnly()
	} else if err != nil {
		return err
	}
	var want struct {
		Description      string
		Tags             any // a list, or a text with commas
		Tracing          bool
		DefaultQueueType string `json:"default_queue_type"`
	}
	const maxBodyBytes = 4 << 10
	_ = http.NewResponseController(r.w).SetReadDeadline(r.handler.clock.Shown().Add(requestTimeout)) // as in ServeHTTP
	if err := json.NewDecoder(io.LimitReader(r.Body, maxBodyBytes)).Decode(&want); err != nil && !errors.Is(err, io.EOF) {
		return badRequest("the body must be empty, or a JSON object of at most 4 KiB")
	}
	tagText, _ := want.Tags.(string)
	tagList, _ := want.Tags.([]any)
	otherType := want.DefaultQueueType != "" && want.DefaultQueueType != v.DefaultQueueType()
	if want.Description != "" || tagText != "" || len(tagList) > 0 || want.Tracing || otherType {
		return r.readOnly()
	}
	r.w.WriteHeader(http.StatusNoContent)
	return nil
}

// showClusterName answers with the name of the product, since a cluster has none of its own.
func (r *request) showClusterName() error {
	product, _ := r.handler.server.Product()
	return r.answer(object{"name": product})
}

func (r *request) showOverview() error {
	h := r.handler
	hosts := h.hostsWith(r.user.seesTotals)
	_, sum, err := r.totalsOf(hosts)
	if err != nil {
		return err
	}
	connections, err := r.connections()
	if err != nil {
		return err
	}
	objects := object{"connections": len(connections), "channels": len(channelsOf(connections...))}
	product, version := h.server.Product()
	o := object{
		"product_name": product, "product_version": version, "rabbitmq_version": version, "management_version": version,
		"cluster_name": product, "node": h.nodeName(), "rates_mode": "basic", "object_totals": objects,
	}
	if r.user.monitor {
		o["listeners"] = r.listeners()
	}
	if sum.incomplete {
		return r.answer(o)
	}
	exchanges := 0
	for _, v := range hosts {
		t, err := r.topologyOf(v)
		if err != nil {
			return err
		}
		exchanges += len(t.exchanges)
	}
	objects["exchanges"] = exchanges
	objects["queues"] = sum.queues
	if r.user.monitor {
		objects["consumers"] = sum.consumers
	}
	o["queue_totals"] = sum.lengths()
	o["message_stats"] = sum.messageStats()
	return r.answer(o)
}

func (r *request) listeners() []object {
	all := []object{}
	for _, address := range r.handler.server.Listeners() {
		o := object{"node": r.handler.nodeName(), "protocol": "amqp"}
		o["ip_address"], o["port"] = hostAndPort(address)
		all = append(all, o)
	}
	return all
}
