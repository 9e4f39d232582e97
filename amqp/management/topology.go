package management

import (
	"cmp"
	"context"
	"fmt"
	"hash/fnv"
	"maps"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
)

// topology holds the declarations of a virtual host as its clients see them: with the built-in exchanges, and with the bindings of the
// default exchange. It is immutable.
type topology struct {
	queues    map[string]*bourse.Queue
	exchanges map[string]bourse.Exchange
	bindings  []bourse.Binding // sorted by source, destination and key
}

func (v *host) readTopology(ctx context.Context) (*topology, int, error) {
	all, err := v.Broker().DeclarationsContext(ctx)
	if err != nil {
		return nil, 0, err
	}
	t := &topology{queues: map[string]*bourse.Queue{}, exchanges: map[string]bourse.Exchange{"": {}}}
	for _, x := range v.BuiltIn() {
		t.exchanges[x.Name] = x
	}
	for _, d := range all {
		switch d := d.(type) {
		case bourse.Exchange:
			t.exchanges[d.Name] = d
		case bourse.Queue:
			t.queues[d.Name] = &d
			t.bindings = append(t.bindings, bourse.Binding{Queue: d.Name, Key: d.Name})
		case bourse.Binding:
			t.bindings = append(t.bindings, d)
		}
	}
	t.bindings = slices.DeleteFunc(t.bindings, func(b bourse.Binding) bool { return isInternal(b.Queue) && b.Exchange == "" })
	slices.SortStableFunc(t.bindings, func(a, b bourse.Binding) int {
		return cmp.Or(cmp.Compare(a.Exchange, b.Exchange), cmp.Compare(a.Queue, b.Queue), cmp.Compare(a.Destination, b.Destination),
			cmp.Compare(a.Key, b.Key))
	})
	return t, len(all), nil
}

// topologyOf reads a topology once for each request.
func (r *request) topologyOf(v *host) (*topology, error) {
	if t := r.topologies[v]; t != nil {
		return t, nil
	}
	if err := v.ready(); err != nil {
		return nil, err
	}
	t, err := v.topology.get(r.ctx)
	r.topologies[v] = t
	return t, err
}

// exchangeInPath returns the name of an exchange. A path cannot hold the empty name.
func exchangeInPath(name string) string {
	if name == "amq.default" {
		return ""
	}
	return name
}

func exchangeObject(v *host, x bourse.Exchange) object {
	declared := v.Exchange(x)
	return object{
		"name": x.Name, "vhost": v.Name(), "type": declared.Type, "durable": declared.Durable, "auto_delete": declared.AutoDelete,
		"internal": x.Internal, "arguments": declared.Arguments,
	}
}

func (r *request) showExchange() error {
	v, err := r.vhost()
	if err != nil {
		return err
	}
	t, err := r.topologyOf(v)
	if err != nil {
		return err
	}
	x, exists := t.exchanges[exchangeInPath(r.path["exchange"])]
	if !exists {
		return errNotFound
	}
	return r.answer(exchangeObject(v, x))
}

func (r *request) listExchanges() error {
	items, err := r.collect(func(items []item, v *host, t *topology) []item {
		for _, name := range slices.Sorted(maps.Keys(t.exchanges)) {
			items = append(items, item{name: name, build: func() object { return exchangeObject(v, t.exchanges[name]) }})
		}
		return items
	})
	if err != nil {
		return err
	}
	return r.pagedList(items)
}

// collect returns the items that add appends for the virtual hosts of the request.
func (r *request) collect(add func([]item, *host, *topology) []item) (items []item, _ error) {
	hosts, err := r.scope()
	if err != nil {
		return nil, err
	}
	for _, v := range hosts {
		t, err := r.topologyOf(v)
		if err != nil {
			return nil, err
		}
		items = add(items, v, t)
	}
	return items, nil
}

// listBindings lists the bindings with the source, the queue and the destination that the path has.
func (r *request) listBindings() error {
	source, queue, destination := r.path["source"], r.path["queue"], r.path["destination"]
	wanted := func(b *bourse.Binding) bool {
		return (source == "" || b.Exchange == exchangeInPath(source)) && (queue == "" || b.Queue == queue) &&
			(destination == "" || b.Destination == destination)
	}
	items, err := r.collect(func(items []item, v *host, t *topology) []item {
		for i := range t.bindings {
			if b := &t.bindings[i]; wanted(b) {
				items = append(items, item{build: func() object { return bindingObject(v, b, t.exchanges[b.Exchange].Kind) }})
			}
		}
		return items
	})
	if err != nil {
		return err
	}
	return r.list(items)
}

func bindingObject(v *host, b *bourse.Binding, kind bourse.ExchangeKind) object {
	key, destinationType := b.Key, "queue"
	if kind == bourse.ConsistentHash {
		key = strconv.Itoa(b.Weight * max(b.WeightFactor, 1))
	}
	if b.Queue == "" {
		destinationType = "exchange"
	}
	arguments := object{}
	maps.Copy(arguments, amqpnote.Parse(b.Note).Arguments)
	if len(arguments) == 0 { // otherwise Headers has only their digest
		for name, value := range b.Headers {
			arguments[name] = jsonValue(value)
		}
	}
	return object{
		"source": b.Exchange, "vhost": v.Name(), "destination": cmp.Or(b.Queue, b.Destination), "destination_type": destinationType,
		"routing_key": key, "arguments": arguments, "properties_key": propertiesKey(key, arguments),
	}
}

// jsonValue converts the values of headers that JSON cannot hold.
func jsonValue(value any) any {
	switch v := value.(type) {
	case time.Time:
		return v.Unix()
	case float32:
		return jsonValue(float64(v))
	case float64:
		if math.IsNaN(v) || math.IsInf(v, 0) {
			return fmt.Sprint(v)
		}
	}
	return value
}

// propertiesKey tells the bindings between two ends apart. With arguments it ends in a hash, which is not RabbitMQ's.
func propertiesKey(key string, arguments object) string {
	escaped := strings.ReplaceAll(url.QueryEscape(key), "~", "%7E")
	if len(arguments) == 0 {
		return cmp.Or(escaped, "~")
	}
	hash := fnv.New32a()
	fmt.Fprintf(hash, "%#v", arguments) // it sorts the keys
	return escaped + "~" + strconv.FormatUint(uint64(hash.Sum32()), 36)
}
