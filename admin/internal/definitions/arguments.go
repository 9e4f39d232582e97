package definitions

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpargs"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
	routing "github.com/boursemq/bourse/internal/route"
)

// declaration returns what a client would declare to get the queue of an entry, with the policies applied. RabbitMQ has accepted the
// arguments, so one that is beyond a limit of bourse is replaced and reported.
func (c *importer) declaration(t table, s *settingSources, typ string) amqpargs.Declaration {
	d := amqpargs.Declaration{
		Name: t.text("name"), Durable: t.flag("durable", true), AutoDelete: t.flag("auto_delete", false), Arguments: amqpargs.Arguments{},
	}
	for _, a := range amqpargs.Known {
		if strings.HasPrefix(a.Name, "x-bourse-") && !s.likeClient {
			continue
		}
		s.used[a.Name] = true
		if a.Policy {
			key := strings.TrimPrefix(a.Name, s.prefix)
			d.Arguments[a.Name] = c.argument(d.Name, key, a, c.rankedSources(s, typ, key))
		} else if s.arguments.has(a.Name) {
			d.Arguments[a.Name] = c.argument(d.Name, a.Name, a, []settingSource{{s.arguments, a.Name}})
		}
	}
	d.Arguments[model.ArgQueueType] = typ
	if slices.Contains(s.byPolicy, model.ArgMaxLength) || slices.Contains(s.byPolicy, model.ArgMaxLengthBytes) {
		s.setByPolicy("overflow") // A length limit implies the default overflow.
	}
	if ms := d.Arguments.Number(model.ArgExpires); ms > 0 {
		c.omit("queue", d.Name, "expires", "imported, but the time also runs while the program is down: the queue is deleted "+
			"with its messages unless it is used within %v", time.Duration(ms)*time.Millisecond)
	}
	c.checkDeadLetters(d, s)
	return d
}

// argument returns the value that sources give an argument, or nil. key is its name in an omission.
func (c *importer) argument(queue, key string, a amqpargs.Argument, sources []settingSource) any {
	if len(sources) == 0 {
		return nil
	}
	first := sources[0]
	if a.Kind == amqpargs.Flag {
		return first.flag(first.key, false)
	}
	if a.Kind == amqpargs.Text {
		text := first.text(first.key)
		if a.Name == model.ArgOverflow && !amqpargs.IsOverflow(text) {
			first.fail(first.key, "drop-head, reject-publish or reject-publish-dlx")
		}
		if a.Ignores(text) { // only a policy's value gets here
			first.fail(first.key, retryTypes)
		}
		return text
	}
	switch n, _ := lowestLimit(sources, a.Min); {
	case n <= a.Max:
		return n
	case a.Name == model.ArgDeliveryLimit:
		c.omit("queue", queue, key, "imported as NoLimit: it is above %d", a.Max)
		return int64(-1)
	case a.Kind == amqpargs.Millis:
		c.omit("queue", queue, key, "imported as %v, which is the limit", time.Duration(a.Max)*time.Millisecond)
	default:
		c.omit("queue", queue, key, "imported as %d, which is the limit", a.Max)
	}
	return a.Max
}

// checkDeadLetters removes a dead-letter exchange and routing key that the broker would refuse.
func (c *importer) checkDeadLetters(d amqpargs.Declaration, s *settingSources) {
	if all := s.sources("dead-letter-strategy"); len(all) > 0 && all[0].values[all[0].key].Text() != "at-least-once" {
		c.omit("queue", d.Name, "dead-letter-strategy", "imported as at-least-once: there is no other strategy")
	}
	const exchange, key = model.ArgDeadLetterExchange, model.ArgDeadLetterRoutingKey
	const parked = "dead letters go to " + bourse.ParkingQueue
	args := d.Arguments
	switch err := cmp.Or(routing.ValidateKey("the exchange", args.Text(exchange)), routing.ValidateKey("the key", args.Text(key))); {
	case err != nil:
		c.omit("queue", d.Name, "dead-letter-exchange", "left out: %s %s; %s", err.Field, err.Reason, parked)
	case args.Has(key) && !args.Has(exchange):
		c.omit("queue", d.Name, "dead-letter-routing-key", "left out: it has no effect without an exchange; %s", parked)
	default:
		return
	}
	delete(args, exchange)
	delete(args, key)
}

// withoutPolicies returns the sources that a client knows. Such a client may send a value that a policy overrides and the import never
// reads, so an invalid one is no error of the file.
func (s *settingSources) withoutPolicies() *settingSources {
	arguments := s.arguments
	arguments.file = &File{}
	return &settingSources{arguments: arguments, prefix: s.prefix, used: map[string]bool{}, likeClient: s.likeClient}
}

// noteOfUnused returns a note with the arguments that have no effect, as the listener keeps them.
func (s *settingSources) noteOfUnused() (note amqpnote.Note) {
	for _, key := range s.arguments.keys() {
		if !s.used[key] {
			value, _ := decodeHeader(s.arguments.values[key])
			note.AddArgument(key, value)
		}
	}
	return note
}

// storedNote returns the text of a note. The arguments without effect are left out if it is too long.
func storedNote(note amqpnote.Note) string { return note.Within(bourse.MaxNoteBytes) }
