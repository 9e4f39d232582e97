//go:build ci || long

package differential

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/boursemq/bourse/amqp/internal/frame"
)

// rule is a tolerated difference. It has either adjust or explains.
type rule struct {
	name  string
	topic string // of its row in the tables of docs/rabbitmq/differences.md
	// adjust removes a difference from an event of either broker. The brokers are still in the same state, so the sequence goes on.
	adjust func(steps []*step, e *event)
	// explains recognizes a difference after which the brokers are in different states. That ends the sequence.
	explains func(d *difference) bool
}

var rules = []*rule{
	{name: "order of headers", topic: "Order of headers", adjust: func(_ []*step, e *event) {
		e.headers = strings.Join(slices.Sorted(strings.SplitSeq(e.headers, "\t")), "\t")
	}},
	{name: "delivery count of a dead letter", topic: "Dead letter in a quorum queue", adjust: func(steps []*step, e *event) {
		source := func(q *queue) bool { return q.quorum() && e.diedIn(q) }
		target := func(q *queue) bool { return q.quorum() && e.isAbout(q) }
		if anyQueue(steps, source) && anyQueue(steps, target) {
			e.redelivered = false
			e.dropHeader("x-delivery-count")
		}
	}},
	{name: "exchange of a repeated death", topic: "Details of `x-death`", adjust: func(_ []*step, e *event) {
		if !strings.Contains(e.headers, "x-death=[{count=1 ") {
			e.dropHeader("x-last-death-exchange")
		}
	}},
	{name: "routing key that BCC repeats", topic: "Details of `x-death`", adjust: func(steps []*step, e *event) {
		repeats := func(s *step) bool {
			hidden, _ := frame.Table(s.properties[frame.Headers]).Get("BCC")
			isHidden := func(key string) bool { return strings.Contains(showValue(hidden), "'"+key+"'") }
			asDeadLetter := func(q *queue) bool { return isHidden(q.argument("x-dead-letter-routing-key").Text()) }
			return s.body == e.body && hidden.Type != 0 && (isHidden(s.RoutingKey) || anyQueue(steps, asDeadLetter))
		}
		if slices.ContainsFunc(steps, repeats) {
			e.headers = deathKeys.ReplaceAllString(e.headers, "")
		}
	}},
	{name: "consumer count of a quorum queue", topic: "Consumer count of a quorum queue", adjust: func(steps []*step, e *event) {
		if slices.ContainsFunc(steps[len(steps)-1].consumerless, func(d delivery) bool { return d.queue.quorum() && e.isAbout(d.queue) }) {
			e.detail = consumerCount.ReplaceAllString(e.detail, "")
		}
	}},
	{name: "redelivered after a purge and a restart", topic: "`redelivered` after a restart", adjust: func(steps []*step, e *event) {
		at := slices.IndexFunc(steps, func(s *step) bool { return s.ID == restart })
		purges := func(s *step) bool {
			return s.ID == frame.QueuePurge && s.target != nil && !s.target.quorum() && e.isAbout(s.target)
		}
		if at >= 0 && slices.ContainsFunc(steps[:at], purges) {
			e.redelivered = false
		}
	}},

	// These differences show in the step that causes them.
	{name: "argument of the other queue type", topic: "`x-queue-type`", explains: func(d *difference) bool {
		s := d.last()
		foreign := s.declared().hasForeignArgument() || s.target.hasForeignArgument()
		return s.ID == frame.QueueDeclare && foreign && d.rabbit.has("channel.close 406") != d.bourse.has("channel.close 406")
	}},
	{name: "server-named quorum queue", topic: "Requests that RabbitMQ's quorum queues lack", explains: func(d *difference) bool {
		s := d.last()
		return s.ID == frame.QueueDeclare && s.Queue == "" && s.declared().quorum() && d.rabbit.has("channel.close 406")
	}},
	{name: "request that quorum queues refuse", topic: "Requests that RabbitMQ's quorum queues lack", explains: func(d *difference) bool {
		s := d.last()
		lacking := s.ID == frame.QueueDelete && (s.IfEmpty || s.IfUnused) || s.ID == frame.BasicConsume && s.shared
		return lacking && s.target.quorum() && d.rabbit.has("connection.close 540")
	}},
	{name: "exclusive quorum consumer", topic: "Requests that RabbitMQ's quorum queues lack", explains: func(d *difference) bool {
		s := d.last()
		exclusive := func(other *step) bool {
			return other.ID == frame.BasicConsume && other.Exclusive && other.target == s.target
		}
		refused := s.ID == frame.BasicConsume && d.bourse.has("channel.close 403") && s.before[s.target].consumers > 0
		return refused && s.target.quorum() && slices.ContainsFunc(d.steps, exclusive)
	}},
	{name: "redeclaration with the same effect", topic: "Redeclaration", explains: func(d *difference) bool {
		s := d.last()
		same := s.ID == frame.QueueDeclare && s.target != nil && maps.Equal(s.target.effect(), s.declared().effect())
		return same && d.rabbit.has("channel.close 406") && s.Durable == s.target.declaration.Durable &&
			s.AutoDelete == s.target.declaration.AutoDelete
	}},
	{name: "change of type", topic: "Queue that is deleted and declared with the other type", explains: func(d *difference) bool {
		return d.rabbit.has("connection.close 541") && anyQueue(d.steps, func(a *queue) bool {
			return anyQueue(d.steps, func(b *queue) bool { return a.name == b.name && a.quorum() != b.quorum() })
		})
	}},
	{name: "if-empty with unacked messages", topic: "`queue.delete` with `if-empty`", explains: func(d *difference) bool {
		s := d.last()
		return s.ID == frame.QueueDelete && s.IfEmpty && count(s.unacked, s.target) > 0 && d.bourse.has("channel.close 406")
	}},
	{name: "reject-publish beyond the limit", topic: "`reject-publish` with a backlog beyond the limit", explains: func(d *difference) bool {
		return d.after(func(s *step, q *queue) bool {
			applies := s.ID == setPolicy || s.ID == restart
			return s == d.last() && applies && !q.quorum() && strings.HasPrefix(q.overflow(), "reject-publish") && q.mayBeFull(s)
		})
	}},
	{name: "choice among consumers", topic: "Choice among consumers", explains: func(d *difference) bool {
		// Only the receivers may differ, and not their priorities or the order of a consumer's messages.
		withoutReceivers := func(o observation) map[event]int {
			all := map[event]int{}
			for _, e := range o {
				competing := func(q *queue) bool { return e.isAbout(q) && !q.singleActive() }
				if e.kind == delivered && anyQueue(d.steps[len(d.steps)-1:], competing) {
					e.stream = ""
				}
				all[e]++
			}
			return all
		}
		sameSet := func(a, b []string) bool {
			return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
		}
		return !maps.EqualFunc(d.bourse.bodies(), d.rabbit.bodies(), sameSet) &&
			maps.Equal(withoutReceivers(d.bourse), withoutReceivers(d.rabbit))
	}},
	{name: "commit that a full queue refuses", topic: "Transaction", explains: func(d *difference) bool {
		return d.last().firstPublish > 0 && d.last().seen.has("channel.close 406") && !d.bourse.has("channel.close")
	}},

	// These can show much later, when the messages are delivered.
	{name: "routing at the commit", topic: "Transaction", explains: func(d *difference) bool {
		for i, commit := range d.steps {
			rerouted := commit.firstPublish > 0 && slices.ContainsFunc(d.steps[commit.firstPublish:i], (*step).changesRoutes)
			if rerouted && (commit == d.last() || d.after(func(s *step, q *queue) bool { return s == commit && q.overflow() != "" })) {
				return true
			}
		}
		return false
	}},
	{name: "messages of a commit arrive together", topic: "Transaction", explains: func(d *difference) bool {
		return d.after(func(s *step, q *queue) bool {
			sorts := (q.quorum() || q.has("x-max-priority")) && s.before[q].consumers > 0
			return s.firstPublish > 0 && sorts && d.showsOtherMessages(q)
		})
	}},
	{name: "requeue to a closing channel", topic: "End of a connection with several channels", explains: func(d *difference) bool {
		return d.after(func(s *step, q *queue) bool {
			ends := s.ID == frame.ConnectionClose || s.ID == dropSocket
			return ends && count(s.requeued, q) > 0 && slices.Contains(s.abandoned, q)
		})
	}},
	{name: "prefetch of a standby consumer", topic: "Single active consumer", explains: func(d *difference) bool {
		limited := slices.ContainsFunc(d.steps, func(s *step) bool { return s.ID == frame.BasicQos && s.PrefetchCount > 0 })
		consumers := map[*queue]int{}
		return limited && d.bourse.has(delivered) && d.rabbit.has(delivered) && d.after(func(s *step, q *queue) bool {
			if s.ID == frame.BasicConsume && s.target == q {
				consumers[q]++
			}
			return q.quorum() && q.singleActive() && consumers[q] > 2
		})
	}},
	{name: "expiry behind the head", topic: "Expiry behind the head", explains: func(d *difference) bool {
		return d.after(func(s *step, q *queue) bool {
			arrives := s.ID == frame.BasicPublish || s.firstPublish > 0 || s.mayDeadLetter() || count(s.requeued, q) > 0
			return q.has("x-message-ttl") && arrives && s.after[q].ready > 0
		})
	}},
	{name: "non-persistent message at a restart", topic: "Non-persistent message in a durable classic queue",
		explains: func(d *difference) bool {
			transient := func(s *step) bool { return s.ID == frame.BasicPublish && s.properties.Number(frame.DeliveryMode) != 2 }
			return d.last().ID == restart && slices.ContainsFunc(d.steps, transient) &&
				d.after(func(s *step, q *queue) bool { return s == d.last() && !q.quorum() && s.after[q].ready > 0 })
		}},
	{name: "non-durable exchange at a restart", topic: "Non-durable exchange", explains: func(d *difference) bool {
		at := slices.IndexFunc(d.steps, func(s *step) bool { return s.ID == restart })
		return at >= 0 && slices.ContainsFunc(d.steps[:at], func(s *step) bool {
			named := s.Exchange == d.last().Exchange || s.Exchange == d.last().Destination
			routed := d.bourse.has(counted) || d.rabbit.has(delivered) || d.bourse.has(returned)
			return s.ID == frame.ExchangeDeclare && !s.Durable && !s.Passive && (named || routed)
		})
	}},
	{name: "alternate behind a bound exchange", topic: "Alternate exchange", explains: func(d *difference) bool {
		sourceHasAlternate := func(bind *step) bool {
			alternate := func(s *step) bool {
				return s.ID == frame.ExchangeDeclare && s.Exchange == bind.Exchange && len(s.Table) > 0
			}
			return bind.ID == frame.ExchangeBind && slices.ContainsFunc(d.steps, alternate)
		}
		s := d.last()
		routes := s.ID == frame.BasicPublish && s.Exchange != "" || s.firstPublish > 0 || s.mayDeadLetter()
		return routes && slices.ContainsFunc(d.steps, sourceHasAlternate)
	}},
	{name: "float in a headers exchange", topic: "Headers exchange", explains: func(d *difference) bool {
		hasFloat := func(t frame.Table) bool { return strings.Contains(showValue(frame.Nested(t)), "=d:") }
		binds := slices.ContainsFunc(d.steps, func(s *step) bool { return hasFloat(s.Table) })
		publishes := slices.ContainsFunc(d.steps, func(s *step) bool { return hasFloat(s.properties[frame.Headers]) })
		s := d.last()
		routes := s.ID == frame.BasicPublish && s.Exchange != "" || s.firstPublish > 0 || s.mayDeadLetter()
		publishes = publishes && (hasFloat(s.properties[frame.Headers]) || s.firstPublish > 0 || s.mayDeadLetter())
		return (binds || publishes) && routes && (d.bourse.has(counted) || d.bourse.has(delivered) || d.rabbit.has(returned))
	}},
	{name: "prefetch of a channel", topic: "Prefetch with `global=true`", explains: func(d *difference) bool {
		for i, qos := range d.steps {
			if qos.ID != frame.BasicQos || !qos.Global || qos.PrefetchCount == 0 {
				continue
			}
			name := channelName(qos.channel)
			consumed, quorum := map[*queue]bool{}, false
			for j, s := range d.steps {
				if s.ID == frame.BasicConsume && s.channel == qos.channel {
					consumed[s.target] = true
					quorum = quorum || j < i && s.target.quorum()
				}
			}
			got := slices.ContainsFunc(qos.unacked, func(u delivery) bool { return u.stream == name })
			toChannel := func(e event) bool { return e.kind == delivered && strings.HasPrefix(e.stream, name+" ") }
			freed := d.last().channel == qos.channel && len(d.last().rejected)+len(d.last().requeued) > 0
			if (got || quorum || freed || len(consumed) > 1) && slices.ContainsFunc(slices.Concat(d.bourse, d.rabbit), toChannel) {
				return true
			}
		}
		return false
	}},
	{name: "reject-publish in a quorum queue", topic: "`reject-publish` in a quorum queue", explains: func(d *difference) bool {
		return d.after(func(s *step, q *queue) bool { return q.quorum() && q.overflow() == "reject-publish" && q.mayBeFull(s) })
	}},
	{name: "reject-publish-dlx in a quorum queue", topic: "`x-queue-type`", explains: func(d *difference) bool {
		return d.after(func(s *step, q *queue) bool {
			return q.quorum() && q.overflow() == "reject-publish-dlx" && q.mayBeFull(s)
		})
	}},
	{name: "dead letter for a full queue", topic: "Dead letter for a full queue with `reject-publish`", explains: func(d *difference) bool {
		return d.after(func(s *step, q *queue) bool {
			full := func(q *queue) bool { return strings.HasPrefix(q.overflow(), "reject-publish") && q.mayBeFull(s) }
			return full(q) && s.mayDeadLetter() || s.deadLetterSources()[q] && anyQueue([]*step{s}, full)
		})
	}},
	{name: "drop-head after a requeue", topic: "`drop-head` after a requeue", explains: func(d *difference) bool {
		return d.after(func(s *step, q *queue) bool {
			return !q.quorum() && q.overflow() == "drop-head" && count(s.requeued, q) > 0 && s.before[q].consumers > 0 && q.mayBeFull(s)
		})
	}},
	{name: "drop-head with priorities", topic: "`drop-head` with priorities", explains: func(d *difference) bool {
		urgent := slices.ContainsFunc(d.steps, func(s *step) bool { return s.properties.Number(frame.Priority) > 0 })
		return urgent && d.after(func(s *step, q *queue) bool {
			declared := &queue{declaration: q.declaration} // q keeps a policy that has been cleared
			drops := q.overflow() == "drop-head" || declared.overflow() == "drop-head" && !d.hasPolicyAt(s)
			return (q.quorum() || q.has("x-max-priority")) && drops && q.mayBeFull(s) && d.showsOtherMessages(q)
		})
	}},
	{name: "order of requeues", topic: "Several requeues in a quorum queue", explains: func(d *difference) bool {
		requeues := map[*queue]int{}
		return d.after(func(s *step, q *queue) bool {
			requeues[q] += count(s.requeued, q)
			return q.quorum() && requeues[q] > 1 && d.showsOtherMessages(q)
		})
	}},
	{name: "nack across consumers", topic: "One nack for several consumers", explains: func(d *difference) bool {
		return d.after(func(s *step, q *queue) bool {
			holders := map[string]bool{}
			for _, u := range slices.Concat(s.requeued, s.rejected) {
				if u.queue == q {
					holders[u.stream] = true
				}
			}
			return len(holders) > 1 && (s == d.last() || q.overflow() != "" || len(s.rejected) > 0) && d.showsOtherMessages(q)
		})
	}},
	{name: "priority at the tail", topic: "Nack in a quorum queue without a delivery limit", explains: func(d *difference) bool {
		urgent := slices.ContainsFunc(d.steps, func(s *step) bool { return s.properties.Number(frame.Priority) > 4 })
		return urgent && d.after(func(s *step, q *queue) bool {
			limit, _ := q.argument("x-delivery-limit").Int()
			return q.quorum() && limit < 0 && count(s.requeued, q) > 0 && d.showsOtherMessages(q)
		})
	}},
	{name: "simultaneous dead letters", topic: "Simultaneous dead letters", explains: func(d *difference) bool {
		return d.after(func(s *step, q *queue) bool {
			paths := len(s.deadLetterSources())
			if s.ID == frame.BasicPublish || s.firstPublish > 0 || len(s.requeued) > 0 {
				paths++
			}
			died := func(e event) bool { return e.diedIn(q) }
			return paths > 1 && s.deadLetterSources()[q] && d.bourse.has(delivered) && len(d.bourse) == len(d.rabbit) &&
				slices.ContainsFunc(slices.Concat(d.bourse, d.rabbit), died) && !slices.EqualFunc(d.bourse, d.rabbit, sameCopy)
		})
	}},
}

var (
	consumerCount = regexp.MustCompile(` Consumers=\d+`)
	deathKeys     = regexp.MustCompile(`routing-keys=\[[^]]*]`)
)

func ruleFor(d *difference) *rule {
	for _, r := range rules {
		if r.explains != nil && r.explains(d) {
			return r
		}
	}
	return nil
}

func (r *rule) adjustAll(steps []*step, o observation) observation {
	o = slices.Clone(o)
	for i := range o {
		r.adjust(steps, &o[i])
	}
	return o
}

// after reports whether the difference is about a queue for which cause holds in some step.
func (d *difference) after(cause func(*step, *queue) bool) bool {
	for _, s := range d.steps {
		for q := range s.before {
			if cause(s, q) && d.concerns(q) {
				return true
			}
		}
	}
	return false
}

// concerns reports whether the difference may come from the messages in q: it shows in q, in dead letters, or in the answer to a publish.
func (d *difference) concerns(q *queue) bool {
	return slices.ContainsFunc(slices.Concat(d.bourse, d.rabbit), func(e event) bool {
		deadLetter := q.has("x-dead-letter-exchange") && (e.kind == counted || e.diedIn(q))
		return e.isAbout(q) || deadLetter || e.kind == nacked || e.detail == methodNames[frame.TxCommit]
	})
}

// showsOtherMessages reports whether the difference can follow from q having other messages, or another order. The counts can differ
// too, if it matters where a message is dead-lettered to, how large it is, or how often it was delivered.
func (d *difference) showsOtherMessages(q *queue) bool {
	changesCounts := q.has("x-dead-letter-exchange") || q.has("x-max-length-bytes") || q.has("x-delivery-limit")
	return !maps.EqualFunc(d.bourse.bodies(), d.rabbit.bodies(), slices.Equal) || changesCounts && d.bourse.has(counted)
}

// declared returns the queue that a queue.declare asks for.
func (s *step) declared() *queue { return &queue{declaration: s.operation} }

func (s *step) changesRoutes() bool {
	class := s.ID >> 16
	topology := class == frame.ExchangeDeclare>>16 || class == frame.QueueDeclare>>16 && s.ID != frame.QueuePurge
	return topology && !s.Passive && !s.seen.has("channel.close") || s.seen.has("queue gone")
}

func (s *step) mayDeadLetter() bool { return len(s.deadLetterSources()) > 0 }

// deadLetterSources returns the queues that may have dead-lettered a message in this step.
func (s *step) deadLetterSources() map[*queue]bool {
	all := map[*queue]bool{}
	for q := range s.before {
		overLimit := q.has("x-delivery-limit") && count(s.requeued, q) > 0 || q.overflow() != "" && q.mayBeFull(s)
		if q.has("x-dead-letter-exchange") && (count(s.rejected, q) > 0 || overLimit || q.has("x-message-ttl")) {
			all[q] = true
		}
	}
	return all
}

var lastDeath = regexp.MustCompile(`x-last-death-queue=\S*`)

// sameCopy reports whether two events are about the same message, and whether that came the same way.
func sameCopy(a, b event) bool {
	return a.body == b.body && lastDeath.FindString(a.headers) == lastDeath.FindString(b.headers)
}

func (e *event) isAbout(q *queue) bool { return e.queue == anonymous(q.name) }

func (e *event) diedIn(q *queue) bool {
	return strings.Contains(e.headers, " queue='"+anonymous(q.name)+"'")
}

func (e *event) dropHeader(name string) {
	named := func(header string) bool { return strings.HasPrefix(header, name+"=") }
	e.headers = strings.Join(slices.DeleteFunc(strings.Split(e.headers, "\t"), named), "\t")
}

func anyQueue(steps []*step, ok func(*queue) bool) bool {
	for _, s := range steps {
		for q := range s.before {
			if ok(q) {
				return true
			}
		}
	}
	return false
}

func count(deliveries []delivery, from *queue) (n int) {
	for _, d := range deliveries {
		if d.queue == from {
			n++
		}
	}
	return n
}

// argument returns what q was declared with, or else what a policy has given it at any time. Of two length limits it returns the lower.
func (q *queue) argument(name string) frame.Value {
	if q == nil {
		return frame.Value{}
	}
	declared, isDeclared := q.declaration.Table.Get(name)
	ruled, isRuled := q.policy.Get(strings.TrimPrefix(name, "x-"))
	a, _ := declared.Int()
	b, _ := ruled.Int()
	if !isDeclared || isRuled && (b < a && name == "x-max-length" || q.quorum() && name == "x-overflow") {
		return ruled
	}
	return declared
}

func (q *queue) has(name string) bool { return q.argument(name).Type != 0 }

func (q *queue) quorum() bool { return q.argument("x-queue-type").Text() == "quorum" }

func (q *queue) singleActive() bool { return q.argument("x-single-active-consumer").True() }

func (q *queue) hasForeignArgument() bool {
	if q == nil {
		return false
	}
	_, limited := q.declaration.Table.Get("x-delivery-limit")
	return q.quorum() && q.has("x-max-priority") || !q.quorum() && limited
}

// effect returns the arguments without those that repeat a default or that have nothing to act on.
func (q *queue) effect() map[string]string {
	all := map[string]string{}
	for name, v := range q.declaration.Table.All() {
		all[string(name)] = showValue(v)
	}
	all["x-overflow"] = q.overflow()
	all["x-queue-type"] = strconv.FormatBool(q.quorum())
	all["x-single-active-consumer"] = strconv.FormatBool(q.singleActive())
	return all
}

// overflow returns the overflow mode, or "" for a queue without a limit.
func (q *queue) overflow() string {
	switch {
	case !q.has("x-max-length") && !q.has("x-max-length-bytes"):
		return ""
	case q.has("x-overflow"):
		return q.argument("x-overflow").Text()
	}
	return "drop-head"
}

// mayBeFull reports whether a step may have met the limit of q. Clients cannot see how many bytes a queue holds.
func (q *queue) mayBeFull(s *step) bool {
	if q.has("x-max-length-bytes") {
		return true
	}
	limit, ok := q.argument("x-max-length").Int()
	return !ok || s.ID == frame.TxCommit || int64(max(s.before[q].ready+count(s.requeued, q), s.after[q].ready)) >= limit
}

// hasPolicyAt reports whether a policy is set at the step s.
func (d *difference) hasPolicyAt(s *step) (has bool) {
	for _, earlier := range d.steps[:slices.Index(d.steps, s)+1] {
		if earlier.ID == setPolicy {
			has = len(earlier.Table) > 0
		}
	}
	return has
}
