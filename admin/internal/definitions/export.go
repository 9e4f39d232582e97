package definitions

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apijson"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpargs"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
	routing "github.com/boursemq/bourse/internal/route"
)

// Write implements admin.WriteDefinitions, which documents the conversion.
func Write(w io.Writer, vhost string, declarations ...bourse.Declaration) ([]Omission, error) {
	x := &exporter{vhost: cmp.Or(vhost, "/"), kinds: map[string]bourse.ExchangeKind{}, isQueue: map[string]bool{}}
	if err := routing.ValidateName("vhost", x.vhost); err != nil {
		return nil, err
	}
	x.file = map[string][]jsonObject{"exchanges": {}, "queues": {}, "bindings": {}}
	if x.vhost != "/" {
		x.file["vhosts"] = []jsonObject{{"name": x.vhost}}
	}
	var bindings []bourse.Binding
	for _, d := range declarations {
		switch d := d.(type) {
		case bourse.Exchange:
			x.exchange(d)
		case bourse.Queue:
			x.queue(d)
		case bourse.Binding:
			bindings = append(bindings, d)
		case bourse.Schedule:
			x.omit("schedule", d.Name, "", "left out: RabbitMQ has no schedules")
		default:
			return nil, invalid("Declaration", "is of type %T, want an Exchange, Queue, Binding or Schedule value", d)
		}
	}
	x.bindings(bindings)
	if x.parking > 0 {
		x.omit("queues", "", "DeadLetter", "where there is none (%d), RabbitMQ drops the dead letters that %s would keep",
			x.parking, bourse.ParkingQueue)
	}
	file := jsonObject{"product_name": exportProduct}
	for name, list := range x.file {
		file[name] = list
	}
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	e.SetEscapeHTML(false)
	if err := e.Encode(file); err != nil {
		return nil, fmt.Errorf("writing definitions: %w", err)
	}
	return x.all(), nil
}

type jsonObject = map[string]any

// exporter builds a definitions file.
type exporter struct {
	omissionList
	vhost   string
	file    map[string][]jsonObject
	kinds   map[string]bourse.ExchangeKind // of the exchanges that RabbitMQ will have
	isQueue map[string]bool
	parking int // the number of queues whose dead letters are parked
}

func (x *exporter) add(list string, o jsonObject) {
	o["vhost"] = x.vhost
	x.file[list] = append(x.file[list], o)
}

const (
	reasonReserved = `left out: names that start with "amq." belong to RabbitMQ`
	reasonNoNotes  = "left out: RabbitMQ has no notes"
)

func (x *exporter) exchange(e bourse.Exchange) {
	switch kind, builtIn := rabbitBuiltIn[e.Name]; {
	case builtIn && kind == e.Kind:
		x.kinds[e.Name] = kind
		if e.Alternate != "" {
			x.omit("exchange", e.Name, "Alternate", "left out: RabbitMQ's own exchanges get one by a policy")
		}
		if e.Transient || e.AutoDelete || e.Internal {
			x.omit("exchange", e.Name, "Transient, AutoDelete, Internal", "left out: the flags of RabbitMQ's own exchanges are fixed")
		}
		x.note("exchange", e.Name, e.Note)
		return
	case strings.HasPrefix(e.Name, "amq."):
		x.omit("exchange", e.Name, "", reasonReserved)
		return
	case int(e.Kind) >= len(rabbitTypes):
		x.omit("exchange", e.Name, "", "left out: RabbitMQ has no exchange of kind %v", e.Kind)
		return
	case e.Kind == bourse.ConsistentHash:
		x.omit("exchange", e.Name, "Kind", "exported, but needs the plugin rabbitmq_consistent_hash_exchange, which hashes differently")
	}
	arguments := jsonObject{}
	if e.Alternate != "" {
		arguments["alternate-exchange"] = e.Alternate
	}
	if e.HashHeader != "" {
		arguments["hash-header"] = e.HashHeader
	}
	if e.HashProperty != "" {
		arguments["hash-property"] = e.HashProperty
	}
	x.kinds[e.Name] = e.Kind
	entry := jsonObject{
		"name": e.Name, "type": rabbitTypes[e.Kind], "durable": !e.Transient, "auto_delete": e.AutoDelete, "internal": e.Internal,
		"arguments": arguments,
	}
	var amqpNote amqpnote.Note
	if isDelayed(e) {
		amqpNote.Type = amqpnote.Delayed
		entry["type"] = amqpnote.Delayed
		arguments["x-delayed-type"] = rabbitTypes[e.Kind]
		x.omit("exchange", e.Name, "type", "exported, but needs the plugin rabbitmq_delayed_message_exchange")
	}
	x.note("exchange", e.Name, e.Note)
	if e.Note != amqpNote.String() && e.Note != "" {
		entry[exactField] = jsonObject{"note": e.Note}
	}
	x.add("exchanges", entry)
}

// note reports the Note of a declaration as omitted, unless the other fields of the entry express all of it.
func (x *exporter) note(kind, name, note string) {
	amqpNote := amqpnote.Parse(note)
	amqpNote.Arguments = nil
	if note != amqpNote.String() {
		x.omit(kind, name, "Note", reasonNoNotes)
	}
}

func (x *exporter) queue(q bourse.Queue) {
	switch {
	case q.Name == bourse.ParkingQueue:
		return
	case strings.HasPrefix(q.Name, "amq."):
		x.omit("queue", q.Name, "", reasonReserved)
		return
	case q.Exclusive:
		x.omit("queue", q.Name, "", "left out: an exclusive queue belongs to a connection, which declares it")
		return
	}
	entry := x.queueEntry(q)
	addExactQueue(entry, q)
	x.isQueue[q.Name] = true
	x.add("queues", entry)
}

// queueEntry returns q in RabbitMQ's fields, and reports the settings that those cannot express.
func (x *exporter) queueEntry(q bourse.Queue) jsonObject {
	amqpNote := amqpnote.Parse(q.Note)
	// RabbitMQ rejects a client whose arguments differ from the file's. So a queue that an AMQP client declared gets no argument that
	// merely repeats a default.
	typ := cmp.Or(amqpNote.Type, amqpNote.ImportedType)
	fromAMQP := typ == "classic" || typ == "quorum"
	maxPriority := q.Priorities > 1 && !amqpargs.HasTypePriorities(&q)
	a := jsonObject{"x-queue-type": "quorum"}
	switch retries, unlimited := cmp.Or(q.MaxRetries, bourse.DefaultRetries), q.MaxRetries == bourse.NoLimit; {
	case q.Transient, maxPriority, q.DeleteOnCancel, q.AllowGet, typ == "classic",
		unlimited && !fromAMQP:
		a["x-queue-type"] = "classic"
		if !unlimited {
			x.omit("queue", q.Name, "MaxRetries", "left out: its other settings make this a classic queue, which has no limit")
		}
	case unlimited:
		a["x-delivery-limit"] = -1
	case !fromAMQP || retries != bourse.DefaultRetries:
		a["x-delivery-limit"] = max(0, retries)
	}
	if q.Transient || amqpNote.Durable != nil && !*amqpNote.Durable {
		x.omit("queue", q.Name, "Transient", "exported as durable: RabbitMQ 4.3 refuses a transient queue that is not exclusive")
	}
	if amqpargs.HasTypePriorities(&q) && a["x-queue-type"] == "classic" {
		x.omit("queue", q.Name, "QuorumPriorities", "left out: its other settings make this a classic queue")
	}
	if maxPriority {
		a["x-max-priority"] = q.Priorities - 1
	}
	if retry := amqpargs.DelayedRetryOf(&q); retry != nil && a["x-queue-type"] == "quorum" {
		maps.Copy(a, retry)
		q.Retry = bourse.Backoff{}
	}
	if q.Replicas > 0 && a["x-queue-type"] == "quorum" {
		a[model.ArgInitialGroupSize] = q.Replicas
	} else if q.Replicas > 0 {
		x.omit("queue", q.Name, "Replicas", "left out: this is a classic queue, which RabbitMQ does not replicate")
	}
	if q.SingleActiveConsumer {
		a["x-single-active-consumer"] = true
	}
	if q.AckDeadline == bourse.DefaultDeadline || fromAMQP && q.AckDeadline == bourse.MaxAckDeadline {
		q.AckDeadline = 0
	}
	if q.AckDeadline != 0 && a["x-queue-type"] == "classic" {
		q.AckDeadline = 0
		x.omit("queue", q.Name, "AckDeadline", "left out: this is a classic queue, on which RabbitMQ 4.3 refuses x-consumer-timeout")
	}
	duration := func(field, key string, d time.Duration) {
		if d == 0 {
			return
		}
		d = max(d, 0) // NoWait
		a[key] = (d + time.Millisecond - 1).Milliseconds()
		if d%time.Millisecond != 0 {
			x.omit("queue", q.Name, field, "rounded up to whole milliseconds")
		}
	}
	duration("TTL", "x-message-ttl", q.TTL)
	duration("Expires", "x-expires", q.Expires)
	duration("AckDeadline", "x-consumer-timeout", q.AckDeadline)
	x.lengths(q, a)
	addPlainSettings(&q, a)
	if a["x-overflow"] == "reject-publish" && a["x-queue-type"] == "quorum" {
		x.omit("queue", q.Name, "MaxMessages, MaxBytes", "exported, but a quorum queue rejects publishes only above its limit")
	}
	if fromAMQP && q.Overflow == bourse.DropHead {
		delete(a, "x-overflow")
	}
	switch to := q.DeadLetter; {
	case to.RoutingKey != "", to.EmptyKey:
		a["x-dead-letter-exchange"] = to.Exchange
		a["x-dead-letter-routing-key"] = to.RoutingKey
	case to.Exchange != "", to.DefaultExchange:
		a["x-dead-letter-exchange"] = to.Exchange
	case !to.Discard:
		x.parking++
	}
	x.omitUnsupported(q)
	x.note("queue", q.Name, q.Note)
	return jsonObject{"name": q.Name, "durable": true, "auto_delete": q.AutoDelete || q.DeleteOnCancel, "arguments": a}
}

// omitUnsupported reports the settings of q that RabbitMQ lacks. A struct is reported once.
func (x *exporter) omitUnsupported(q bourse.Queue) {
	reported := map[string]bool{}
	for _, s := range model.QueueSettings {
		if s.NoAMQP != "" && !reported[s.Outer()] && apijson.HasSetting(q, s) {
			reported[s.Outer()] = true
			x.omit("queue", q.Name, s.Outer(), "left out: %s", s.NoAMQP)
		}
	}
}

// addPlainSettings adds the arguments that hold just the value of a setting, if RabbitMQ has them.
func addPlainSettings(q *bourse.Queue, arguments jsonObject) {
	for _, a := range amqpargs.Known {
		if a.Setting == nil || a.Setting.NoAMQP != "" {
			continue
		}
		if value, ok := a.Of(q); ok {
			arguments[a.Name] = value
		}
	}
}

func (x *exporter) lengths(q bourse.Queue, a jsonObject) {
	if q.MaxMessages == 0 && q.MaxBytes == 0 && !q.ZeroMessages && !q.ZeroBytes {
		return
	}
	if q.MaxMessages > 0 || q.ZeroMessages {
		a["x-max-length"] = q.MaxMessages
	}
	if q.MaxBytes > 0 || q.ZeroBytes {
		a["x-max-length-bytes"] = q.MaxBytes
	}
	switch q.Overflow {
	case bourse.RejectPublish:
		a["x-overflow"] = "reject-publish"
		if q.DeadLetterRefused {
			a["x-overflow"] = "reject-publish-dlx"
		}
		if q.DeadLetterRefused && a["x-queue-type"] == "quorum" {
			x.omit("queue", q.Name, "DeadLetterRefused", "exported as reject-publish-dlx, which a quorum queue treats as drop-head")
		}
	case bourse.Block:
		a["x-overflow"] = "reject-publish"
		x.omit("queue", q.Name, "Overflow", "exported as reject-publish: RabbitMQ does not block publishers when a queue is full")
	case bourse.DropHead:
		a["x-overflow"] = "drop-head"
	case bourse.DeadLetterHead:
		a["x-overflow"] = "drop-head"
		x.omit("queue", q.Name, "Overflow", "exported as drop-head: RabbitMQ may lose an evicted message while dead-lettering it")
	}
}

func (x *exporter) bindings(all []bourse.Binding) {
	// RabbitMQ counts only one binding per target of a ConsistentHash exchange, so the weights are exported as their sum.
	hashed := map[[3]string][]bourse.Binding{}
	for _, b := range all {
		if x.kinds[b.Exchange] == bourse.ConsistentHash {
			hashed[bindingEnds(b)] = append(hashed[bindingEnds(b)], b)
		}
	}
	for _, b := range all {
		name, typ := bindingName(b), "queue"
		kind, from := x.kinds[b.Exchange]
		to := x.isQueue[b.Queue]
		if b.Queue == "" {
			typ = "exchange"
			_, to = x.kinds[b.Destination]
		}
		if !from || !to {
			x.omit("binding", name, "", "left out: one of its ends is not exported")
			continue
		}
		parts := hashed[bindingEnds(b)]
		if kind == bourse.ConsistentHash {
			delete(hashed, bindingEnds(b))
			weight, drained := 0, false
			for _, part := range parts {
				weight += weightOf(part)
				drained = drained || part.Weight < 0
			}
			if drained {
				x.omit("binding", name, "", "left out: its target is drained")
			}
			b.Key = strconv.Itoa(weight)
			if drained || parts == nil {
				continue
			}
		}
		arguments, lacking := encodeHeaders(b.Headers)
		if lacking != "" {
			x.omit("binding", name, "", "left out: the file cannot hold the value of header %q", lacking)
			continue
		}
		entry := jsonObject{
			"source": b.Exchange, "destination": b.Queue + b.Destination, "destination_type": typ, "routing_key": b.Key,
			"arguments": arguments,
		}
		if parts != nil {
			addExactBindings(entry, parts)
		} else if b.Note != "" {
			entry[exactField] = jsonObject{"note": b.Note}
		}
		if b.Note != "" || slices.ContainsFunc(parts, func(part bourse.Binding) bool { return part.Note != "" }) {
			x.omit("binding", name, "Note", reasonNoNotes)
		}
		x.add("bindings", entry)
	}
}

// encodeHeaders returns the headers of a binding as JSON values, or the name of a header whose value JSON would change.
func encodeHeaders(headers map[string]any) (arguments jsonObject, lacking string) {
	arguments = jsonObject{}
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		v := reflect.ValueOf(headers[name])
		switch {
		case !v.IsValid(): // RabbitMQ rejects a file with a null argument.
			return nil, name
		case v.Kind() == reflect.Bool, v.CanInt(), v.CanUint() && v.Uint() <= math.MaxInt64,
			v.Kind() == reflect.String && strings.ToValidUTF8(v.String(), "") == v.String():
			arguments[name] = headers[name]
		case v.CanFloat() && !math.IsNaN(v.Float()) && !math.IsInf(v.Float(), 0):
			text := strconv.FormatFloat(v.Float(), 'f', -1, 64)
			if !strings.Contains(text, ".") {
				text += ".0"
			}
			arguments[name] = json.Number(text)
		default:
			return nil, name
		}
	}
	return arguments, ""
}
