package definitions

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"reflect"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apijson"
	"github.com/boursemq/bourse/admin/internal/jsonc"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpargs"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
	routing "github.com/boursemq/bourse/internal/route"
)

// exactField is a field of an exported object that RabbitMQ ignores. Where RabbitMQ's fields can only approximate a declaration, it holds
// the exact declaration, or just its Note. Importing an export therefore changes nothing.
//
// An import uses the field only while RabbitMQ's fields still agree with it. Otherwise somebody has edited the file, and the edit wins.
const exactField = "bourse"

// exportProduct is the product_name of an export.
const exportProduct = "bourse"

func isDelayed(e bourse.Exchange) bool {
	return e.Delayed || amqpnote.Parse(e.Note).Type == amqpnote.Delayed
}

// exactNote returns the note in the exactField of an exchange or a binding, or "".
func (c *importer) exactNote(t table, kind, name string) string {
	if !t.has(exactField) {
		return ""
	}
	exact := c.table(t.path, t.values[exactField])
	note := exact.values["note"].Text()
	if len(exact.values) != 1 || note == "" || routing.ValidateNote("note", note) != nil {
		c.omit(kind, name, exactField, "left out: it is not an object with just a note of 1 to %d bytes", bourse.MaxNoteBytes)
		return ""
	}
	return note
}

// exchangeNote returns the note in the exactField of t, if it agrees with the exchange's type. Otherwise it returns the note that follows
// from the other fields of t.
func (c *importer) exchangeNote(t table, s *settingSources, delayed bool) string {
	var amqpNote amqpnote.Note
	if c.forClients() {
		amqpNote = s.noteOfUnused()
		if alternate, ok := s.withoutPolicies().first("alternate-exchange"); ok {
			amqpNote.ImportedDigest = amqpargs.Digest(amqpargs.ExchangeValues(bourse.Exchange{Alternate: alternate}))
		}
	}
	if c.amqp {
		amqpNote.Policy = s.byPolicy
	}
	if delayed && c.keepsFlags() {
		amqpNote.Type = amqpnote.Delayed
	}
	name := t.text("name")
	note := c.exactNote(t, "exchange", name)
	if note != "" && (amqpnote.Parse(note).Type == amqpnote.Delayed) != delayed {
		note = ""
		c.omit("exchange", name, exactField, "left out: the exchange's type contradicts its note; make the same change in both places")
	}
	return cmp.Or(note, storedNote(amqpNote))
}

// statedQueue returns the settings that RabbitMQ's fields of an entry state, without those that they imply.
func (c *importer) statedQueue(t table, s *settingSources, typ string) bourse.Queue {
	d := c.declaration(t, s, typ)
	q := c.withoutClientDefaults(c.convert(d, s), d)
	q.AllowGet = false
	if !amqpargs.IsDelayedRetry(&q.Retry) {
		q.Retry = bourse.Backoff{}
	}
	return q
}

// readBack returns the queue that RabbitMQ's fields of an exported entry describe.
func readBack(entry jsonObject) bourse.Queue {
	text, _ := json.Marshal(entry) // Marshal cannot fail for strings, integers and booleans.
	c := &importer{File: &File{}, omissionList: &omissionList{}}
	t := c.table("", text)
	arguments := t.table("arguments")
	typ := arguments.text("x-queue-type")
	return c.statedQueue(t, c.settings(typ, t.text("name"), arguments), typ)
}

// addExactQueue adds the exactField to the entry of q, if the entry alone would import as another queue.
func addExactQueue(entry jsonObject, q bourse.Queue) {
	if !apijson.CanEncode(q) {
		return // No broker accepts q.
	}
	exact := apijson.EncodeQueue(q)
	if text, err := json.Marshal(exact); err == nil && !reflect.DeepEqual(exact, apijson.EncodeQueue(readBack(entry))) {
		entry[exactField] = json.RawMessage(text)
	}
}

// exactQueue returns the queue in the exactField of t, if there is one and the rest of t agrees with it.
func (c *importer) exactQueue(t table, s *settingSources, typ string) (bourse.Queue, bool) {
	if !t.has(exactField) {
		return bourse.Queue{}, false
	}
	name := t.text("name")
	q, err := decodeExactQueue(name, t.values[exactField])
	if err != nil {
		c.omit("queue", name, exactField, "left out with all its settings: %.300s", err.Error())
		return q, false
	}
	trial := c.trialCopy()
	written, exported := trial.statedQueue(t, s, typ), readBack(new(exporter).queueEntry(q))
	if c.target.hasQueue(name) || !c.keepsFlags() { // An edit of a flag that the import omits is no contradiction.
		trial.adaptQueue(&written)
		trial.adaptQueue(&exported)
	}
	if !reflect.DeepEqual(written, exported) {
		c.omit("queue", name, exactField, "left out with all its settings: the queue's other fields or a policy contradict it; "+
			"make the same change in both places")
		return q, false
	}
	c.lifetime(&q)
	return q, true
}

func decodeExactQueue(name string, v jsonc.Value) (bourse.Queue, error) {
	if v.Kind() != jsonc.Object {
		return bourse.Queue{}, errors.New("it is not an object with the settings of a queue")
	}
	q, err := apijson.ReadQueue(name, func(into any) error {
		_, err := apijson.Decode(bytes.NewReader(v), into)
		return err
	})
	if q.Exclusive {
		return bourse.Queue{}, errors.New("exclusive cannot be set in a file")
	}
	return q, err
}

// addExactBindings adds the exactField to the one entry that stands for all bindings of a target to a ConsistentHash exchange.
func addExactBindings(entry jsonObject, all []bourse.Binding) {
	if len(all) == 1 && all[0].Key == "" && all[0].Note == "" && all[0].WeightFactor == 0 {
		return
	}
	var parts []jsonObject
	for _, b := range all {
		part := jsonObject{"routing_key": b.Key, "weight": cmp.Or(b.Weight, 1)}
		if b.Note != "" {
			part["note"] = b.Note
		}
		if b.WeightFactor != 0 {
			part["weight_factor"] = b.WeightFactor
		}
		parts = append(parts, part)
	}
	entry[exactField] = parts
}

// exactBindings returns the bindings in the exactField of t if their weights add up to that of sum, and otherwise sum itself. For an
// exchange of another kind than ConsistentHash, the field holds only a note.
func (c *importer) exactBindings(t table, sum bourse.Binding) (parts []bourse.Binding) {
	if !t.has(exactField) || sum.Weight == 0 {
		sum.Note = c.exactNote(t, "binding", bindingName(sum))
		return []bourse.Binding{sum}
	}
	total := 0
	err := c.try(func() {
		for v := range t.values[exactField].Entries() {
			part, b := c.table(t.path, v), sum
			b.Key = part.text("routing_key")
			b.Weight = int(min(part.number("weight", 1), bourse.MaxWeight+1))
			b.Note = part.text("note")
			b.WeightFactor = int(min(part.number("weight_factor", 1), bourse.MaxWeightFactor+1))
			delete(part.values, "note")
			delete(part.values, "weight_factor")
			if len(part.values) != 2 || b.Weight == 0 || routing.Binding(b).Validate() != nil ||
				len(c.bindings)+len(parts) >= bourse.MaxBindings {
				parts = nil
				return
			}
			parts = append(parts, b)
			total += weightOf(b)
		}
	})
	if err != nil || parts == nil || total != sum.Weight {
		c.omit("binding", bindingName(sum), exactField, "left out: it is not a list of keys and weights that add up to routing_key")
		return []bourse.Binding{sum}
	}
	return parts
}
