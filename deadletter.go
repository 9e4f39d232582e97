package bourse

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/storage"
)

// DeadLetter says where a message goes when it dies: when a consumer rejects it, or when it has failed too often.
// DeadLetter{RoutingKey: "mail.dead"} sends it to the queue of that name. Expired and evicted messages go there too, if
// an Exchange or a RoutingKey is set.
type DeadLetter struct {
	// Exchange is where dead messages are published. If only RoutingKey is set that is the default exchange. The
	// exchange is looked up when a message dies. If it does not exist then, or leads to no queue, the message goes to
	// ParkingQueue and Options.Logger gets a warning.
	Exchange string
	// RoutingKey is the key that they are published with. Default: the message's own.
	RoutingKey string
	// Discard drops and counts dead messages instead. It cannot be combined with Exchange or RoutingKey.
	Discard bool
}

// ParkingQueue is the broker's own queue for messages that died by rejection or by the retry limit and that no other
// queue took. It always exists, is durable, and can be consumed like any other queue. It cannot be declared, bound or
// deleted.
const ParkingQueue = "bourse.parked"

// Death records the deaths of a message in one queue for one reason. A message carries them as its history, sorted by
// the latest death, newest first. A history has at most 64 entries: beyond that the oldest are dropped, except the one
// of the very first death.
//
// The broker maintains the history. It survives restarts and dead-lettering, and a published message starts without
// one, whatever headers it has.
type Death struct {
	Queue      string
	Reason     string
	Count      int       // how often it died in this queue for this reason
	Failures   int       // failed deliveries in this queue before the latest death
	First      time.Time // time of the first death
	Last       time.Time // time of the latest death
	Exchange   string    // where it was published before the first death
	RoutingKey string    // the routing key of that publish
	Note       string    // the consumer's reason for the latest death: the error of a handler, or the text of Reject
	// TTL is Message.TTL as it was before the first death. The message loses its TTL when it dies, so that it does not
	// expire among the dead letters.
	TTL time.Duration
}

// The values of Death.Reason.
const (
	ReasonRejected      = "rejected"       // a consumer rejected it, or the broker did because its record is damaged
	ReasonDeliveryLimit = "delivery_limit" // it failed more often than Queue.MaxRetries allows
	ReasonExpired       = "expired"        // it waited longer than its TTL or that of the queue
	ReasonMaxLength     = "maxlen"         // it was evicted at a limit of its queue, see DropHead
	ReasonCycle         = "cycle"          // it was parked, because dead-lettering would have gone round in a cycle
	ReasonUnroutable    = "unroutable"     // it was parked, because Queue.DeadLetter led to no queue
)

// history converts deaths for the machine.
func history(deaths []Death) []machine.Death {
	var out []machine.Death
	for _, d := range deaths {
		out = append(out, machine.Death(d))
	}
	return out
}

func deathsOf(history []machine.Death) []Death {
	var out []Death
	for _, d := range history {
		out = append(out, Death(d))
	}
	return out
}

// forwarder moves dying messages to their dead-letter queues. The machine orders that with a forward effect, and
// forgets the message only when the move is in the log.
type forwarder struct {
	background[order]
	b *Broker

	parked atomic.Uint64 // see Stats.Parked
	told   logging.Once[misled]
}

// misled is a queue whose dead letters are parked, and why.
type misled struct {
	queue  queueID
	reason string
}

func newForwarder(b *Broker) *forwarder {
	v := &forwarder{b: b}
	v.prepare()
	return v
}

// A move is repeated if the log refuses it, for example on a full disk, or if a target has no room: after retryMove,
// and then each time after twice as long, up to retryMoveMost.
const (
	retryMove     = time.Second
	retryMoveMost = 32 * time.Second
)

// order is a forward effect with what was done for it so far. It may also be a withdraw effect, of whose message only
// the id is logged.
type order struct {
	machine.Effect
	tries  int       // failed attempts
	missed bool      // its targets were deleted, which the catalogue here may not know
	copied []queueID // targets in other shards that already hold the message
}

// forwarding is the proposal of a move.
type forwarding struct {
	v       *forwarder
	source  *shard
	order   order
	from    machine.QueueDef // where it died; set before address
	message Message
	body    *machine.Compressed // the body as it is in the log, if it is compressed there; else nil
	deaths  []machine.Death
	made    machine.MessageID
	targets []queueID
	astray  string // why it is parked in spite of a DeadLetter: ReasonUnroutable or ReasonCycle; empty: it is not
}

func (p *forwarding) AppendTo(dst []byte) []byte {
	dst = machine.AppendMove(dst, p.v.b.now(), p.order.Queue, p.order.Seq)
	dst = machine.AppendTargets(dst, p.targets)
	return appendMessage(dst, &p.message, p.body, p.made, p.deaths)
}

func (p *forwarding) Durable() bool { return true }

// Moves implements storage.Mover.
func (p *forwarding) Moves() bool { return true }

// Done tries again if the targets were deleted meanwhile, or if the outcome is unknown: repeating a move that has
// happened does nothing.
func (p *forwarding) Done(a Answer, err error) {
	switch {
	case err == nil && a.Code == machine.AnswerOK:
		p.moved()
	case err == nil && a.Code == machine.AnswerGone:
		again := p.order
		again.missed = true
		p.v.add(again)
	case err == nil && a.Code == machine.AnswerFull:
		p.v.later(&p.order, p.v.b.fullError(a))
	case err != nil:
		p.v.refused(&p.order, err)
	}
}

// moved counts and logs a message that has left the queue where it died.
func (p *forwarding) moved() {
	if p.astray != "" {
		p.v.parked.Add(1)
	}
	what := "a message is dead-lettered"
	if p.astray != "" || !p.from.DeadLetter.Leads() {
		what = "a message is parked"
	}
	p.v.b.deaths.died(what, p.from, p.message.ID, &p.order.Effect)
}

// tell logs that the DeadLetter of a queue leads nowhere. It does so once for each queue and reason, not for each
// message.
func (p *forwarding) tell(def machine.QueueDef) {
	if p.astray == "" || !p.v.told.First(misled{def.ID, p.astray}) {
		return
	}
	if def.DeadLetter.Exchange == "" {
		p.v.b.log.Warn("dead messages are parked, since the queue for them does not exist or leads back",
			"queue", def.Name, "key", def.DeadLetter.RoutingKey, "reason", p.astray)
		return
	}
	p.v.b.log.Warn("dead messages are parked, since their dead-letter exchange does not bring them to a queue",
		"queue", def.Name, "exchange", def.DeadLetter.Exchange, "reason", p.astray)
}

// refused repeats a refused order later, unless the machine will order it again.
func (v *forwarder) refused(order *order, err error) {
	if !orderedAnew(err) {
		v.later(order, err)
	}
}

// later repeats an order after a pause.
func (v *forwarder) later(order *order, err error) {
	if v.over.Err() != nil {
		return
	}
	if order.tries == 0 {
		v.b.log.Warn("a dead message cannot be moved now", "queue", order.Queue, "msg", order.Seq, "err", err)
	}
	again := *order
	again.tries++
	v.b.clock.AfterFunc(min(retryMove<<min(order.tries, 10), retryMoveMost), func() { v.add(again) })
}

// fullError converts the answer of full queues to an error that names them.
func (b *Broker) fullError(a Answer) error {
	_, refused, err := machine.DecodeRefused(a.Data)
	for _, no := range refused {
		err = errors.Join(err, errorf("queue %q: %w", b.queueName(no.Queue), ErrQueueFull))
	}
	return err
}

func (v *forwarder) move(order *order) {
	if t := v.b.topology.Load(); v.b.placement.lags() && !t.Deleted(order.Queue) {
		if _, ok := t.QueueByID(order.Queue); !ok && v.b.placement.current(v.over) != nil { // its shard is ahead of the catalogue here
			return // the broker closes
		}
	}
	t := v.b.topology.Load()
	p := &forwarding{v: v, order: *order, source: v.b.placement.holding(order.Queue, order.Seq)}
	def, ok := t.QueueByID(order.Queue)
	if !ok || p.source == nil {
		return // deleted, and its messages with it
	}
	if v.b.members.shared.Load() {
		def = p.source.settingsOr(def)
	}
	if order.Kind == machine.EffectWithdraw {
		p.late(def)
		return
	}
	if !p.source.isDying(order.Queue, order.Seq) || v.b.elsewhere(p.source) {
		return // the order came twice, which happens at a change of the leader; the body may be gone by now
	}
	if err := p.read(); err != nil {
		if !p.source.isDying(order.Queue, order.Seq) {
			return // it was cancelled meanwhile
		}
		if errors.Is(err, storage.ErrNoDescriptor) {
			v.later(&p.order, err)
			return
		}
		v.b.log.Error("a dead message cannot be read and stays where it died",
			"queue", def.Name, "msg", order.Seq, "err", err)
		return
	}
	p.from = def
	behind := v.b.placement.behind() // asked first: it says nothing of an earlier topology
	if t = v.b.topology.Load(); behind || v.b.placement.lags() && (order.missed || p.isLost(t)) {
		if err := v.b.placement.current(v.over); err != nil {
			v.later(&p.order, err)
			return
		}
		t = v.b.topology.Load()
	}
	p.address(t, def)
	p.tell(def)
	for _, id := range p.targets {
		if v.b.placement.of(id) != p.source {
			if err := p.forward(); err != nil && !errors.Is(err, errPaid) {
				v.later(&p.order, err)
			}
			return
		}
	}
	if err := p.source.log.Propose(p); err != nil {
		v.refused(order, err)
	}
}

// isDying reports whether the message still waits for its move.
func (s *shard) isDying(queue queueID, seq uint64) bool {
	owed, _ := s.owes(machine.DeadDebt(queue, seq))
	return owed
}

// settingsOr returns a queue as its shard has it, or def if it is gone. Update waits for the shard, and not for each node's catalogue.
func (s *shard) settingsOr(def machine.QueueDef) machine.QueueDef {
	s.mu.Lock()
	defer s.mu.Unlock()
	if q := s.m.Queues[def.ID]; q != nil {
		return q.Def
	}
	return def
}

// forward moves the message to targets in other shards. It first stores a copy in each of them, see shard.transfer, and
// then removes the message here. Targets in the same Raft group get it in that last step.
func (p *forwarding) forward() error {
	var near []queueID
	tracked := p.from.Status.Window != 0 // then the last step has to name all targets
	for _, id := range p.targets {
		target := p.v.b.placement.of(id)
		switch {
		case slices.Contains(p.order.copied, id):
			continue // stored by an earlier attempt, in which another target had no room
		case target == nil:
			return ErrQueueGone
		case target == p.source && target.group && !tracked:
			near = append(near, id)
			continue
		}
		a, err := p.source.transfer(p.v.over, machine.DeadDebt(p.order.Queue, p.order.Seq), target, id, func(dst []byte) []byte {
			return appendMessage(dst, &p.message, p.body, p.made, p.deaths)
		})
		if err == nil && a.Code == machine.AnswerGone {
			err = ErrQueueGone
		}
		if err == nil && a.Code == machine.AnswerFull {
			err = p.v.b.fullError(a)
		}
		if err != nil {
			return err
		}
		p.order.copied = append(p.order.copied, id)
	}
	if p.targets = near; len(near) > 0 {
		return p.source.log.Propose(p)
	}
	a, err := p.source.call(p.v.over, lazily, func(dst []byte, at instant) []byte {
		if dst = machine.AppendForwarded(dst, at, p.order.Queue, p.order.Seq); tracked {
			dst = machine.AppendTargets(dst, p.order.copied)
		}
		return dst
	})
	if err == nil && a.Code == machine.AnswerOK {
		p.moved()
	}
	return err
}

func (p *forwarding) read() (err error) {
	p.body, p.deaths, err = p.source.reader.ReadCompressed(p.order.Ref, p.order.Part, p.order.Size, (*machine.Message)(&p.message))
	return err
}

// isLost reports whether the dead-letter exchange leads to no queue in t.
func (p *forwarding) isLost(t *machine.Topology) bool {
	found, _ := t.Route(p.from.DeadLetter.Exchange, p.key(p.from), p.message.Headers, nil)
	return p.from.DeadLetter.Leads() && len(found) == 0
}

// key is the routing key of the message when it has died in the queue of def.
func (p *forwarding) key(def machine.QueueDef) string {
	if key := def.DeadLetter.RoutingKey; key != "" {
		return key
	}
	return p.message.RoutingKey
}

// address finds the queues for the dead message and adds this death to its history. The message is parked if the
// dead-letter exchange does not exist, leads to no queue, or leads round in a cycle.
func (p *forwarding) address(t *machine.Topology, def machine.QueueDef) {
	death := machine.Death{
		Queue: def.WholeName(), Reason: p.order.Reason.String(), Count: 1, Failures: int(p.order.Failures),
		Exchange: p.message.Exchange, RoutingKey: p.message.RoutingKey, Note: p.order.Note,
	}
	death.TTL, p.message.TTL = p.message.TTL, 0
	p.message.DeliverAt = time.Time{} // that time has passed, or a consumer got the message early
	death.First = timeOf(p.order.At, instant(p.source.offset.Load()))
	death.Last = death.First
	p.deaths = machine.Bury(p.deaths, death)
	if !def.DeadLetter.Leads() {
		p.targets = []queueID{machine.ParkingID}
		return
	}
	key := p.key(def)
	found, err := t.RouteMessage(def.DeadLetter.Exchange, key, (*machine.Message)(&p.message))
	if err != nil || len(found) == 0 {
		p.park(death, ReasonUnroutable)
		return
	}
	circle := false
	for _, id := range found {
		if death.Reason != ReasonRejected && machine.Cycles(p.deaths, t.NameOf(id)) {
			circle = true
			continue
		}
		p.targets = append(p.targets, id)
	}
	if circle {
		p.park(death, ReasonCycle)
	}
	if len(found) > 0 && !(circle && len(p.targets) == 1) {
		p.message.Exchange, p.message.RoutingKey = def.DeadLetter.Exchange, key
	}
}

func (p *forwarding) park(death machine.Death, reason string) {
	death.Reason, p.astray = reason, reason
	p.deaths = machine.Bury(p.deaths, death)
	p.targets = append(p.targets, machine.ParkingID)
}

// deathLog reports messages that die to the Logger. The first of a wave are reported one by one, the others once a
// minute as a number.
type deathLog struct {
	b    *Broker
	weak logging.Once[queueID] // queues without a pause between retries that were reported

	mu     sync.Mutex // guards below; a leaf
	waves  map[wave]*toll
	bursts map[queueID][mostAtOnce - 1]instant // times of the last deaths by the retry limit, in queues without a pause
	due    bool                                // a call of count is scheduled
}

// wave is the deaths of one queue for one reason. It ends after countEvery without a death.
type wave struct {
	queue  string
	reason string
}

type toll struct {
	last   instant
	told   int // reported one by one
	untold int // not reported yet
}

const (
	toldAlone  = 10          // deaths of a wave that are reported one by one
	countEvery = time.Minute // between the reports of a number
	mostAtOnce = 3           // deaths within burstTime after which a queue without a pause is reported
	burstTime  = instant(time.Second)
)

// died reports the death of the message with that id. The id is empty if it is no longer known.
func (l *deathLog) died(what string, def machine.QueueDef, id string, e *machine.Effect) {
	if !l.b.log.Enabled(context.Background(), slog.LevelWarn) {
		return
	}
	l.burst(def, e)
	k, now := wave{def.WholeName(), e.Reason.String()}, l.b.now()
	l.mu.Lock()
	t := l.waves[k]
	if t == nil || t.untold == 0 && now-t.last > instant(countEvery) {
		if l.waves == nil || len(l.waves) >= logging.MostRemembered {
			l.waves = make(map[wave]*toll)
		}
		t = new(toll)
		l.waves[k] = t
	}
	t.last = now
	alone := t.told < toldAlone
	if alone {
		t.told++
	} else {
		t.untold++
	}
	set := !alone && !l.due
	l.due = l.due || set
	l.mu.Unlock()
	if alone {
		l.b.log.Warn(what, "queue", k.queue, "id", id, "attempt", e.Failures, "reason", k.reason, "err", e.Note)
	}
	if set {
		l.b.clock.AfterFunc(countEvery, l.count)
	}
}

// count reports the numbers of deaths that were not reported one by one. Close calls it at the end.
func (l *deathLog) count() {
	l.mu.Lock()
	counts := make(map[wave]int)
	for k, t := range l.waves {
		if t.untold > 0 {
			counts[k], t.untold = t.untold, 0
		}
	}
	l.due = false
	l.mu.Unlock()
	for k, n := range counts {
		l.b.log.Warn("more messages died", "queue", k.queue, "reason", k.reason, "count", n)
	}
}

// burst warns of a queue that loses messages to a short outage because it does not pause between retries.
func (l *deathLog) burst(def machine.QueueDef, e *machine.Effect) {
	pauses := def.Retry.Min > 0 || slices.ContainsFunc(def.Retry.Pauses, func(p time.Duration) bool { return p > 0 })
	if e.Reason != machine.DeadLimit || pauses || def.MaxRetries == NoRetry {
		return
	}
	l.mu.Lock()
	if l.bursts == nil || len(l.bursts) >= logging.MostRemembered {
		l.bursts = make(map[queueID][mostAtOnce - 1]instant)
	}
	before := l.bursts[def.ID]
	l.bursts[def.ID] = [...]instant{before[1], e.At}
	l.mu.Unlock()
	if before[0] != 0 && e.At-before[0] <= burstTime && l.weak.First(def.ID) {
		l.b.log.Warn("a queue loses messages within a second, since it does not pause between retries", "queue", def.Name,
			"cure", "Queue.Retry: bourse.DefaultBackoff")
	}
}

// late logs a missed deadline. The message is ready again or dead; it is read to learn its id.
func (p *forwarding) late(def machine.QueueDef) {
	id := ""
	if p.read() == nil {
		id = p.message.ID
	}
	p.v.b.log.Debug("a deadline was missed", "queue", def.Name, "id", id, "attempt", p.order.Failures)
}

// warnOfDeadEnds logs which new or changed queues have a dead-letter exchange or queue that does not exist. It may be
// declared later; until then dead messages are parked.
func (b *Broker) warnOfDeadEnds(before *machine.Topology, ds []machine.Declaration) {
	now := b.topology.Load()
	for _, d := range ds {
		q, ok := d.(machine.Settings)
		if have, had := before.Named(q.Name); !ok || had && have.DeadLetter == q.DeadLetter || !q.DeadLetter.Leads() {
			continue
		}
		if to := q.DeadLetter.RoutingKey; q.DeadLetter.Exchange == "" {
			if _, there := now.Named(to); !there {
				b.log.Warn("a queue was declared whose dead messages go to a queue that does not exist", "queue", q.Name, "key", to)
			}
			continue
		}
		if !now.HasExchange(q.DeadLetter.Exchange) {
			b.log.Warn("a queue was declared whose dead-letter exchange does not exist",
				"queue", q.Name, "exchange", q.DeadLetter.Exchange)
		}
	}
}
