package definitions

import (
	"cmp"
	"errors"
	"reflect"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpargs"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
	routing "github.com/boursemq/bourse/internal/route"
)

// shortQueueType returns the short name of a queue type, which some versions write as a module name such as rabbit_quorum_queue.
func shortQueueType(typ string) string {
	typ = strings.TrimSuffix(strings.TrimPrefix(typ, "rabbit_"), "_queue")
	if typ == "undefined" {
		return "classic"
	}
	return typ
}

func (c *importer) queue(t table) {
	name, arguments := t.required("name"), t.table("arguments")
	c.namedQueues[name] = true
	typ := c.queueType(t, arguments)
	switch err := routing.ValidateOwnName("its name", name); {
	case t.flag("exclusive", false), strings.HasPrefix(name, "amq.gen-"):
		c.omit("queue", name, "", "left out: it belongs to one client, which declares it; see Queue.Exclusive")
		return
	case err != nil:
		c.omit("queue", name, "", "left out: %s %s", err.Field, err.Reason)
		c.remedies[bindingEnd{"queue", name}] = remedyName
		return
	case typ == "stream":
		c.omit("queue", name, "", "left out: there are no streams, and a queue would give each message to one reader only")
		c.remedies[bindingEnd{"queue", name}] = remedyQueueType
		return
	case typ != "classic" && typ != "quorum":
		c.omit("queue", name, "", "left out: there is no queue of type %.255q", typ)
		c.remedies[bindingEnd{"queue", name}] = remedyQueueType
		return
	}
	s := c.settings(typ, name, arguments)
	q, ok := c.exactQueue(t, s, typ)
	if !ok {
		q = c.plainQueue(t, s, typ)
	}
	c.adaptQueue(&q)
	if !ok && q.MaxRetries == 0 && (typ == "classic" || c.before(4, 0)) {
		c.unlimited++
	}
	c.adaptReplicas(&q)
	c.unused("queue", name, s)
	c.unknownFields("queue", name, t, "name", "vhost", "type", "durable", "auto_delete", "exclusive", "arguments", exactField)
	c.queues = append(c.queues, q)
	c.isQueue[name] = true
}

// queueType returns the type that RabbitMQ gives a queue: the one that it names, or else the default of the virtual host. Only a
// classic queue can be transient, exclusive or auto-delete, so such a queue ignores the default.
func (c *importer) queueType(t, arguments table) string {
	name, argument, field := t.text("name"), arguments.text("x-queue-type"), t.text("type")
	if argument != "" && field != "" && argument != "undefined" && shortQueueType(argument) != shortQueueType(field) {
		c.omit("queue", name, "type", "left out: x-queue-type names another type")
	}
	switch named := cmp.Or(argument, field); {
	case named != "":
		return shortQueueType(named)
	case c.defaultType == "", c.defaultType == "classic":
	case !t.flag("durable", true), t.flag("auto_delete", false), t.flag("exclusive", false):
	case c.existsAsClassic(t, arguments):
		c.omit("queue", name, "default_queue_type", "left out: the queue exists with the settings of a classic queue, and keeps them; "+
			"delete it to import it as type %s", c.defaultType)
	default:
		return c.defaultType
	}
	return "classic"
}

// existsAsClassic reports whether the broker already has the queue with the settings of a classic queue, while the default type would give
// it others. In RabbitMQ too, the default applies only to new queues. The same file must still import over a stored
// queue that was imported without the default.
func (c *importer) existsAsClassic(t, arguments table) bool {
	name := t.text("name")
	if have, exists := c.target.queues[name]; !exists || amqpnote.Parse(have.Note).ImportedType == c.defaultType {
		return false
	}
	as := func(typ string) (q bourse.Queue, valid bool) {
		trial := c.trialCopy()
		err := c.try(func() { q = trial.plainQueue(t, trial.settings(typ, name, arguments), typ) })
		trial.adaptQueue(&q)
		return q, err == nil
	}
	classic, valid := as("classic")
	if quorum, ok := as("quorum"); !valid || c.err != nil || c.defaultType == "quorum" && ok && reflect.DeepEqual(classic, quorum) {
		return false
	}
	err := c.target.check(classic)
	if err != nil && !errors.Is(err, bourse.ErrPrecondition) && !errors.Is(err, bourse.ErrNotFound) {
		c.err = err // This ends the import: ErrNoQuorum, for example, would take seconds for each queue.
	}
	return err == nil
}

// plainQueue converts a queue without an exactField.
func (c *importer) plainQueue(t table, s *settingSources, typ string) bourse.Queue {
	name := t.text("name")
	s.likeClient = c.isLikeClient(name)
	d := c.declaration(t, s, typ)
	c.adaptArguments(d)
	q := c.convert(d, s)
	var note amqpnote.Note
	if c.forClients() && !c.target.hasQueue(name) {
		note = s.noteOfUnused()
		note.Imported = true
		note.ImportedType = typ
		declared := c.trialCopy().declaration(t, s.withoutPolicies(), typ)
		declared.Arguments.NoteDelayedRetry(&note)
		note.ImportedDigest = declared.Digest()
		note.ConsumerTimeout = d.NotedTimeout()
	} else {
		q = c.withoutClientDefaults(q, d)
		// An export states AllowGet in its exactField. In an export without that field, no queue allows Get.
		q.AllowGet = q.AllowGet && !c.exported
		if q.AckDeadline == 0 {
			c.defaultTimeout(&q, t)
		}
		c.adaptRequeue(&q)
	}
	if !d.Durable && !q.Transient {
		note.Durable = new(false)
	}
	if c.amqp {
		note.Policy = s.byPolicy
		q.Note = storedNote(note)
	}
	if q.QuorumPriorities && c.hasStrictPriorities(name) {
		q = amqpargs.WithStrictPriorities(q)
	}
	return q
}

// convert runs the converter, and adds what depends on the broker.
func (c *importer) convert(d amqpargs.Declaration, s *settingSources) bourse.Queue {
	q := amqpargs.Convert(d)
	c.lifetime(&q)
	c.replicas(&q, s, d.Type())
	if !s.likeClient {
		c.loosenLimits(&q, d.Type())
		c.dropQuorumPriorities(&q)
	}
	return q
}

func (c *importer) replicas(q *bourse.Queue, s *settingSources, typ string) {
	if typ != "quorum" {
		return
	}
	s.used[model.ArgInitialGroupSize] = true
	if size := s.arguments.number(model.ArgInitialGroupSize, 0); size > 0 {
		q.Replicas = int(min(size|1, 5))
		if int64(q.Replicas) != size {
			c.omit("queue", q.Name, model.ArgInitialGroupSize, "imported as %d: a queue has 1, 3 or 5 replicas", q.Replicas)
		}
	}
}

// adaptReplicas clears Queue.Replicas where it would make the import fail. In RabbitMQ too, the group size applies only to new queues, and
// is limited by the number of nodes. The same file must still import over a stored queue that lacks the setting.
func (c *importer) adaptReplicas(q *bourse.Queue) {
	switch have, exists := c.target.queues[q.Name]; {
	case q.Replicas == 0, q.Replicas == have.Replicas:
	case exists && have.Replicas == 0:
		q.Replicas = 0
		c.omit("queue", q.Name, model.ArgInitialGroupSize,
			"left out: the queue exists with the default number of replicas; update it to change that")
	case !exists && c.target.members > 0 && q.Replicas > c.target.members:
		q.Replicas = 0
		c.omit("queue", q.Name, model.ArgInitialGroupSize,
			"left out: the cluster has too few nodes (%d), so its default applies", c.target.members)
	}
}

// reportQueues reports, once each, the omissions that apply to many queues.
func (c *importer) reportQueues() {
	if c.unlimited > 0 {
		c.omit("queues", "", "delivery-limit", "where there is none (%d), the limit is %d retries; see Queue.MaxRetries",
			c.unlimited, bourse.DefaultRetries)
	}
	if c.prioritized > 0 {
		c.omit("queues", "", "priorities", "left out: quorum queues (%d) have 2 priority levels in RabbitMQ 4.0 to 4.2 and 32 since 4.3, "+
			"but one here; if publishers set priorities, set Queue.Priorities or Queue.QuorumPriorities", c.prioritized)
	}
}

// isOnDisk reports whether serve -definitions has created a queue that is not durable.
func (c *importer) isOnDisk(name string) bool {
	have, exists := c.target.queues[name]
	durable := amqpnote.Parse(have.Note).Durable
	return exists && !have.Transient && durable != nil && !*durable
}

// lifetime adapts Transient and AutoDelete to the combinations that a broker accepts.
func (c *importer) lifetime(q *bourse.Queue) {
	switch {
	case !q.Transient && q.AutoDelete:
		q.AutoDelete = false
		q.DeleteOnCancel = true
	case q.Transient && !q.AutoDelete && c.target.cluster:
		q.Transient = false
		c.omit("queue", q.Name, "durable", "imported as durable: in a cluster a transient queue needs AutoDelete")
	case q.Transient && c.isOnDisk(q.Name):
		*q = amqpargs.OnDisk(*q)
	case q.Transient:
		c.omit("queue", q.Name, "durable", "imported as Transient: it is gone when the broker closes, so declare it at each start; "+
			"without a consumer its backlog can fill the memory")
	}
}
