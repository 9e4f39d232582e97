//go:build ci || long

package differential

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/boursemq/bourse/amqp/internal/frame"
)

// event is something that a client has received, or the counts of a queue. Delivery tags are left out, since they depend on the order of
// streams; the client checks them. So are the texts of errors.
type event struct {
	// stream names the events whose order is compared: a channel's replies, its returns and confirms, one consumer's deliveries, or the
	// counts of one queue. AMQP does not order different streams.
	stream      string
	kind        string
	queue       string // the queue that it is about, if any
	priority    int64  // of the consumer
	detail      string
	body        string
	redelivered bool
	properties  string // without the headers
	headers     string // separated by tabs
}

// The kinds of events that rules look for. Others are named after their method or reply code.
const (
	delivered = "delivery"
	counted   = "counts"
	replied   = "ok"
	returned  = "return"
	confirmed = "confirm"
	nacked    = "nack"
)

func (e event) String() string {
	words := []string{e.stream + ":", e.kind, e.body, e.detail, e.properties, e.headers}
	if e.redelivered {
		words = append(words, "redelivered")
	}
	return strings.Join(strings.Fields(strings.ReplaceAll(strings.Join(words, " "), scope, "")), " ")
}

// observation holds the events of one step, sorted by stream.
type observation []event

func (o observation) String() string {
	var b strings.Builder
	for _, e := range o {
		fmt.Fprintf(&b, "        %v\n", e)
	}
	return b.String()
}

// has reports whether there is an event whose kind begins with prefix.
func (o observation) has(prefix string) bool {
	return slices.ContainsFunc(o, func(e event) bool { return strings.HasPrefix(e.kind, prefix) })
}

func (o observation) filter(keep func(event) bool) observation {
	return slices.DeleteFunc(slices.Clone(o), func(e event) bool { return !keep(e) })
}

// bodies returns the bodies of the messages in each stream.
func (o observation) bodies() map[string][]string {
	all := map[string][]string{}
	for _, e := range o {
		if e.kind == delivered {
			all[e.stream] = append(all[e.stream], e.body)
		}
	}
	return all
}

// apart returns the events of o in those streams that differ in other.
func (o observation) apart(other observation) observation {
	return o.filter(func(e event) bool {
		inStream := func(f event) bool { return f.stream == e.stream }
		return !slices.Equal(o.filter(inStream), other.filter(inStream))
	})
}

var generatedName = regexp.MustCompile(`amq\.gen-[\w-]{22}`)

// anonymous removes the random part from the names that a server has chosen.
func anonymous(s string) string {
	if !strings.Contains(s, "amq.gen-") {
		return s
	}
	return generatedName.ReplaceAllString(s, "amq.gen")
}

// messageEvent returns the event for a delivery or a return.
func messageEvent(kind string, in *incoming) event {
	e := event{kind: kind, body: in.body, redelivered: in.Redelivered}
	e.detail = anonymous(showFields(frame.Method{Exchange: in.Exchange, RoutingKey: in.RoutingKey, Messages: in.Messages, Code: in.Code}))
	others := in.properties
	others[frame.Headers] = nil
	e.properties = showProperties(&others)
	e.headers = anonymous(strings.Join(showTable(in.properties[frame.Headers]), "\t"))
	if headers := in.properties[frame.Headers]; headers != nil && len(headers) == 0 {
		e.headers = "{}"
	}
	return e
}

var propertyNames = [len(frame.Properties{})]string{
	"content-type", "content-encoding", "headers", "delivery-mode", "priority", "correlation-id", "reply-to", "expiration", "message-id",
	"timestamp", "type", "user-id", "app-id", "cluster-id",
}

func showProperties(p *frame.Properties) string {
	var words []string
	for i, value := range p {
		switch property := frame.Property(i); {
		case value == nil:
		case property == frame.Headers:
			words = append(words, showValue(frame.Nested(value)))
		case property == frame.DeliveryMode || property == frame.Priority || property == frame.Timestamp:
			words = append(words, fmt.Sprintf("%s=%d", propertyNames[i], p.Number(property)))
		default:
			words = append(words, fmt.Sprintf("%s=%s", propertyNames[i], value))
		}
	}
	return strings.Join(words, " ")
}

// showTable prints each field, in the order of the wire. Only x-death has fields named time, whose values are left out.
func showTable(t frame.Table) (fields []string) {
	for name, v := range t.All() {
		if string(name) == "time" {
			v.Data = nil
		}
		fields = append(fields, string(name)+"="+showValue(v))
	}
	return fields
}

func showValue(v frame.Value) string {
	var parts []string
	switch v.Type {
	case 'S':
		return "'" + v.Text() + "'"
	case 'F':
		parts = showTable(v.Table())
		slices.Sort(parts)
		return "{" + strings.Join(parts, " ") + "}"
	case 'A':
		for element := range v.Elements() {
			parts = append(parts, showValue(element))
		}
		return "[" + strings.Join(parts, " ") + "]"
	case 'l':
		n, _ := v.Int()
		return fmt.Sprint(n)
	}
	return fmt.Sprintf("%c:%x", v.Type, v.Data)
}
