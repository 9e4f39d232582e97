package definitions

import (
	"cmp"
	"errors"
	"math"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/amqpnote"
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
	case err != nil:
		c.omit("queue", name, "", "left out: %s %s", err.Field, err.Reason)
		return
	case typ == "stream":
		c.omit("queue", name, "", "left out: there are no streams, and a queue would give each message to one reader only")
		return
	case typ != "classic" && typ != "quorum":
		c.omit("queue", name, "", "left out: there is no queue of type %.255q", typ)
		return
	case t.flag("exclusive", false), strings.HasPrefix(name, "amq.gen-"):
		c.omit("queue", name, "", "left out: it belongs to one client, which declares it; see Queue.Exclusive")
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
// it others. In RabbitMQ too, the default applies only to new queues. Earlier releases ignored the default, and the same file must still
// import over their queues.
func (c *importer) existsAsClassic(t, arguments table) bool {
	name := t.text("name")
	if !c.target.hasQueue(name) {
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

// plainQueue converts a queue without an exactField. The note for AMQP clients names no type, because the listener would then reject a
// client that relies on the virtual host's default type.
func (c *importer) plainQueue(t table, s *settingSources, typ string) bourse.Queue {
	s.parity = c.givesParity(t.text("name"))
	q := c.queueSettings(t, s, typ)
	if s.parity {
		c.groups(&q, s)
	}
	// An export states AllowGet in its exactField. Exports of earlier releases have no such field, and their queues did not allow Get.
	q.AllowGet = q.SingleActiveConsumer && typ == "classic" && !c.exported
	if q.AckDeadline == 0 {
		c.defaultTimeout(&q, t)
	}
	if !c.amqp {
		return q
	}
	// The result of Read may be declared over the queues of an earlier release, so only an import gives new queues the listener's defaults.
	amqpNote := amqpnote.Note{Policy: s.byPolicy, Imported: c.target.b != nil && !c.exported && !c.target.hasQueue(q.Name)}
	if amqpNote.Imported && q.MaxRetries == 0 && typ == "classic" {
		q.MaxRetries = bourse.NoLimit
	}
	if !t.flag("durable", true) && !q.Transient {
		amqpNote.Durable = new(false)
	}
	q.Note = amqpNote.String()
	return q
}

// defaultTimeout gives a queue without a consumer timeout the same timeout as a queue that an AMQP client declares. RabbitMQ's default is
// in its configuration and not in the file, and users of Celery raise it there. Earlier releases used bourse.DefaultDeadline, and the same
// file must still import over their queues.
func (c *importer) defaultTimeout(q *bourse.Queue, t table) {
	if c.target.b == nil && !c.amqp {
		return // Go programs declare the result of Read over existing queues, which Read cannot see.
	}
	// An export omits the default of a queue that was declared in Go, and states any other value in its exactField.
	if c.exported {
		exact, err := decodeExactQueue(q.Name, t.values[exactField])
		if err != nil || exact.AckDeadline != bourse.MaxAckDeadline {
			return
		}
	}
	switch have, exists := c.target.queues[q.Name]; {
	case !exists, have.AckDeadline == bourse.MaxAckDeadline:
		q.AckDeadline = bourse.MaxAckDeadline
	case c.amqp && cmp.Or(have.AckDeadline, bourse.DefaultDeadline) == bourse.DefaultDeadline && amqpnote.Parse(have.Note).Type == "":
		c.omit("queue", q.Name, "consumer-timeout", "the queue exists with a timeout of 30 minutes, and a new one would get 7 days; "+
			"update its AckDeadline to change that")
	}
}

// adaptQueue is like adaptExchange, for a queue. DeadLetter can be updated, so an existing queue may have any one of its flags without the
// others.
func (c *importer) adaptQueue(q *bourse.Queue) {
	have, exists := c.target.queues[q.Name]
	if exists {
		q.Note = have.Note
	}
	to := &q.DeadLetter
	if note := amqpnote.Parse(have.Note); note.Type != "" || note.Imported { // The queue has the listener's defaults.
		q.MaxRetries = cmp.Or(q.MaxRetries, have.MaxRetries)
		q.AckDeadline = cmp.Or(q.AckDeadline, have.AckDeadline)
		*to = cmp.Or(*to, bourse.DeadLetter{Discard: have.DeadLetter.Discard})
		if q.MaxRetries == bourse.NoLimit && have.Retry.AtTail && !c.exported {
			q.Retry = have.Retry
		}
	}
	if c.keepsFlags() && (!exists || have.DeleteOnCancel || have.AllowGet || have.Note != "") {
		return
	}
	why := c.whyNoFlag("queue", exists)
	leaveOut := func(flag *bool, has bool, setting, effect string) {
		if *flag && !has {
			*flag = false
			c.omit("queue", q.Name, setting, "%s: %s", effect, why)
		}
	}
	leaveOut(&q.DeleteOnCancel, have.DeleteOnCancel, "auto_delete", "left out")
	leaveOut(&q.AllowGet, have.AllowGet, "x-single-active-consumer", "imported without AllowGet")
	if exists {
		why = "the queue exists without it; update the queue to change that"
	}
	leaveOut(&to.DefaultExchange, have.DeadLetter.DefaultExchange, "dead-letter-exchange",
		"left out, so dead letters go to "+bourse.ParkingQueue)
	if to.Exchange == "" && !to.DefaultExchange {
		to.EmptyKey = false
	}
	leaveOut(&to.EmptyKey, have.DeadLetter.EmptyKey, "dead-letter-routing-key", "left out, so dead letters keep their routing key")
}

// queueSettings converts the fields, arguments and policies of a queue.
func (c *importer) queueSettings(t table, s *settingSources, typ string) bourse.Queue {
	q := bourse.Queue{Name: t.text("name"), Transient: !t.flag("durable", true), AutoDelete: t.flag("auto_delete", false)}
	c.lifetime(&q)
	c.times(&q, s, typ)
	c.deadLetters(&q, s, typ)
	c.lengths(&q, s, typ)
	c.priorities(&q, s, typ)
	c.replicas(&q, s, typ)
	q.SingleActiveConsumer = s.arguments.flag("x-single-active-consumer", false)
	s.used["x-queue-type"] = true
	s.used["x-single-active-consumer"] = true
	s.used["x-max-priority"] = true
	return q
}

// priorities sets Queue.Priorities. Since RabbitMQ 4.0 a quorum queue has priorities without an argument.
func (c *importer) priorities(q *bourse.Queue, s *settingSources, typ string) {
	switch highest := s.arguments.number("x-max-priority", 0); {
	case highest >= bourse.MaxPriorities:
		q.Priorities = bourse.MaxPriorities
		c.omit("queue", q.Name, "x-max-priority", "imported as %d, which is the limit", bourse.MaxPriorities-1)
	case highest > 0:
		q.Priorities = int(highest) + 1
	case typ == "quorum" && s.parity:
		q.Priorities = 2
		q.QuorumPriorities = true
	case typ == "quorum" && !c.before(4, 0) && !c.exported:
		c.prioritized++
	}
}

// rabbitGroupSize is the argument that sets the number of replicas of a quorum queue.
const rabbitGroupSize = "x-quorum-initial-group-size"

func (c *importer) replicas(q *bourse.Queue, s *settingSources, typ string) {
	if typ != "quorum" {
		return
	}
	s.used[rabbitGroupSize] = true
	if size := s.arguments.number(rabbitGroupSize, 0); size > 0 {
		q.Replicas = int(min(size|1, 5))
		if int64(q.Replicas) != size {
			c.omit("queue", q.Name, rabbitGroupSize, "imported as %d: a queue has 1, 3 or 5 replicas", q.Replicas)
		}
	}
}

// adaptReplicas clears Queue.Replicas where it would make the import fail. In RabbitMQ too, the group size applies only to new queues, and
// is limited by the number of nodes. Earlier releases ignored it, and the same file must still import over their queues.
func (c *importer) adaptReplicas(q *bourse.Queue) {
	switch have, exists := c.target.queues[q.Name]; {
	case q.Replicas == 0, q.Replicas == have.Replicas:
	case exists && have.Replicas == 0:
		q.Replicas = 0
		c.omit("queue", q.Name, rabbitGroupSize, "left out: the queue exists with the default number of replicas; update it to change that")
	case !exists && c.target.members > 0 && q.Replicas > c.target.members:
		q.Replicas = 0
		c.omit("queue", q.Name, rabbitGroupSize, "left out: the cluster has too few nodes (%d), so its default applies", c.target.members)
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
			"but one here; if publishers set priorities, set Queue.QuorumPriorities", c.prioritized)
	}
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
	case q.Transient:
		c.omit("queue", q.Name, "durable", "imported as Transient: it is gone when the broker closes, so declare it at each start")
	}
}

func (c *importer) times(q *bourse.Queue, s *settingSources, typ string) {
	duration := func(key string, sources []settingSource, minimum int64, maximum time.Duration) (time.Duration, bool) {
		ms, ok := lowestLimit(sources, minimum)
		if ms > maximum.Milliseconds() {
			c.omit("queue", q.Name, key, "imported as %v, which is the limit", maximum)
			return maximum, true
		}
		return time.Duration(ms) * time.Millisecond, ok
	}
	var ok bool
	q.TTL, ok = duration("message-ttl", s.sources("message-ttl"), 0, bourse.MaxDelay)
	if ok && q.TTL == 0 {
		q.TTL = bourse.NoWait
	}
	expires := s.sources("expires")
	if typ == "quorum" && c.before(4, 0) {
		expires = s.policyFirst("expires")
	}
	q.Expires, ok = duration("expires", expires, 1, bourse.MaxDelay)
	if ok {
		c.omit("queue", q.Name, "expires", "imported, but the time also runs while the program is down: the queue is deleted "+
			"with its messages unless it is used within %v", q.Expires)
	}
	q.AckDeadline, _ = duration("consumer-timeout", s.sources("consumer-timeout"), 1, bourse.MaxAckDeadline)
}

func (c *importer) deadLetters(q *bourse.Queue, s *settingSources, typ string) {
	exchange, hasExchange := s.first("dead-letter-exchange")
	key, hasKey := s.first("dead-letter-routing-key")
	if all := s.sources("dead-letter-strategy"); len(all) > 0 && all[0].values[all[0].key].Text() != "at-least-once" {
		c.omit("queue", q.Name, "dead-letter-strategy", "imported as at-least-once: there is no other strategy")
	}
	const parked = "dead letters go to " + bourse.ParkingQueue
	switch err := cmp.Or(routing.ValidateKey("the exchange", exchange), routing.ValidateKey("the key", key)); {
	case err != nil:
		c.omit("queue", q.Name, "dead-letter-exchange", "left out: %s %s; %s", err.Field, err.Reason, parked)
	case hasKey && !hasExchange:
		c.omit("queue", q.Name, "dead-letter-routing-key", "left out: it has no effect without an exchange; %s", parked)
	default:
		q.DeadLetter = bourse.DeadLetter{
			Exchange: exchange, RoutingKey: key,
			EmptyKey: hasKey && key == "", DefaultExchange: hasExchange && exchange == "" && key == "",
		}
	}
	switch limit, ok := lowestLimit(s.sources("delivery-limit"), math.MinInt64); {
	case !ok:
	case limit < 0:
		q.MaxRetries = bourse.NoLimit
	case limit > math.MaxInt32:
		q.MaxRetries = bourse.NoLimit
		c.omit("queue", q.Name, "delivery-limit", "imported as NoLimit: it is above %d", math.MaxInt32)
	case limit == 0:
		q.MaxRetries = bourse.NoRetry
	default:
		q.MaxRetries = int(limit)
	}
}

func (c *importer) lengths(q *bourse.Queue, s *settingSources, typ string) {
	limit := func(key string, zero *bool) int64 {
		n, ok := lowestLimit(s.sources(key), 0)
		*zero = ok && n == 0 && s.parity
		q.StrictLimits = q.StrictLimits || ok && s.parity
		if ok && n == 0 && !s.parity {
			c.omit("queue", q.Name, key, "imported as 1: a limit of 0 would mean unlimited")
			return 1
		}
		return n
	}
	q.MaxMessages = limit("max-length", &q.ZeroMessages)
	q.MaxBytes = limit("max-length-bytes", &q.ZeroBytes)
	if q.MaxBytes > 0 && !s.parity {
		c.omit("queue", q.Name, "max-length-bytes", "imported, but MaxBytes counts headers and names too, so fewer messages fit")
	}
	if slices.Contains(s.byPolicy, "x-max-length") || slices.Contains(s.byPolicy, "x-max-length-bytes") {
		s.setByPolicy("overflow") // A length limit implies the default overflow.
	}
	sources := s.sources("overflow")
	if typ == "quorum" {
		sources = s.policyFirst("overflow")
	}
	overflow := "drop-head"
	if len(sources) > 0 {
		overflow = sources[0].text(sources[0].key)
	}
	switch {
	case overflow != "drop-head" && overflow != "reject-publish" && overflow != "reject-publish-dlx":
		sources[0].fail(sources[0].key, "drop-head, reject-publish or reject-publish-dlx")
	case q.MaxMessages == 0 && q.MaxBytes == 0 && !q.StrictLimits: // Without a limit, overflow has no effect.
	case overflow == "drop-head":
		q.Overflow = bourse.DropHead
	case overflow == "reject-publish-dlx" && s.parity:
		q.DeadLetterRefused = true
	case overflow == "reject-publish-dlx" && typ == "quorum":
		q.Overflow = bourse.DropHead
		c.omit("queue", q.Name, "overflow", "imported as DropHead, which is what a quorum queue makes of reject-publish-dlx")
	case overflow == "reject-publish-dlx":
		c.omit("queue", q.Name, "overflow", "imported as RejectPublish: a refused message is not dead-lettered")
	}
}
