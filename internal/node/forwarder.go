package node

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/cluster"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/replica"
	"github.com/boursemq/bourse/storage"
)

// forwarder moves dying messages to their dead-letter queues. The machine orders that with a forward effect, and
// forgets the message only when the move is in the log.
type forwarder struct {
	cluster.Background[order]
	b *Node

	parked atomic.Uint64 // see Stats.Parked
	told   logging.Once[misled]
}

// misled is a queue whose dead letters are parked, and why.
type misled struct {
	queue  machine.QueueID
	reason string
}

func newForwarder(b *Node) *forwarder {
	v := &forwarder{b: b}
	v.Prepare()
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
	tries  int               // failed attempts
	missed bool              // its targets were deleted, which the catalogue here may not know
	copied []machine.QueueID // targets in other replicas that already hold the message
}

// forwarding is the proposal of a move.
type forwarding struct {
	v       *forwarder
	source  *replica.Replica
	order   order
	from    machine.QueueDef // where it died; set before address
	message machine.Message
	body    *machine.Compressed // the body as it is in the log, if it is compressed there; else nil
	deaths  []machine.Death
	made    machine.MessageID
	targets []machine.QueueID
	astray  string // why it is parked in spite of a DeadLetter: ReasonUnroutable or ReasonCycle; empty: it is not
}

func (p *forwarding) AppendTo(dst []byte) []byte {
	dst = machine.AppendMove(dst, p.v.b.Now(), p.order.Queue, p.order.Seq)
	dst = machine.AppendTargets(dst, p.targets)
	return machine.AppendCompressed(dst, &p.message, p.body, p.made, p.deaths)
}

func (p *forwarding) Durable() bool { return true }

// Moves implements storage.Mover.
func (p *forwarding) Moves() bool { return true }

// Done tries again if the targets were deleted meanwhile, or if the outcome is unknown: repeating a move that has
// happened does nothing.
func (p *forwarding) Done(a engine.Answer, err error) {
	switch {
	case err == nil && a.Code == machine.AnswerOK:
		p.moved()
	case err == nil && a.Code == machine.AnswerGone:
		again := p.order
		again.missed = true
		p.v.Add(again)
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
		p.v.b.Log.Warn("dead messages are parked, since the queue for them does not exist or leads back",
			"queue", def.Name, "key", def.DeadLetter.RoutingKey, "reason", p.astray)
		return
	}
	p.v.b.Log.Warn("dead messages are parked, since their dead-letter exchange does not bring them to a queue",
		"queue", def.Name, "exchange", def.DeadLetter.Exchange, "reason", p.astray)
}

// forward moves the message to targets in other replicas. It first stores a copy in each of them, see transfer, and
// then removes the message here. Targets in the same Raft group get it in that last step.
func (p *forwarding) forward() error {
	var near []machine.QueueID
	tracked := p.from.Status.Window != 0 // then the last step has to name all targets
	for _, id := range p.targets {
		target := p.v.b.Placement.Of(id)
		switch {
		case slices.Contains(p.order.copied, id):
			continue // stored by an earlier attempt, in which another target had no room
		case target == nil:
			return engine.ErrQueueGone
		case target == p.source && target.IsGroup && !tracked:
			near = append(near, id)
			continue
		}
		a, err := p.source.Transfer(p.v.Over, machine.DeadDebt(p.order.Queue, p.order.Seq), target, id, func(dst []byte) []byte {
			return machine.AppendCompressed(dst, &p.message, p.body, p.made, p.deaths)
		})
		if err == nil && a.Code == machine.AnswerGone {
			err = engine.ErrQueueGone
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
		return p.source.Log.Propose(p)
	}
	a, err := p.source.Call(p.v.Over, replica.Lazily, func(dst []byte, at machine.Instant) []byte {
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
	p.body, p.deaths, err = p.source.Reader.ReadCompressed(p.order.Ref, p.order.Part, p.order.Size, &p.message)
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
	death.First = machine.WallTime(p.order.At, machine.Instant(p.source.Offset.Load()))
	death.Last = death.First
	p.deaths = machine.Bury(p.deaths, death)
	if !def.DeadLetter.Leads() {
		p.targets = []machine.QueueID{machine.ParkingID}
		return
	}
	key := p.key(def)
	found, err := t.RouteMessage(def.DeadLetter.Exchange, key, &p.message)
	if err != nil || len(found) == 0 {
		p.park(death, machine.ReasonUnroutable)
		return
	}
	circle := false
	for _, id := range found {
		if death.Reason != machine.ReasonRejected && machine.Cycles(p.deaths, t.NameOf(id)) {
			circle = true
			continue
		}
		p.targets = append(p.targets, id)
	}
	if circle {
		p.park(death, machine.ReasonCycle)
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

// late logs a missed deadline. The message is ready again or dead; it is read to learn its id.
func (p *forwarding) late(def machine.QueueDef) {
	id := ""
	if p.read() == nil {
		id = p.message.ID
	}
	p.v.b.Log.Debug("a deadline was missed", "queue", def.Name, "id", id, "attempt", p.order.Failures)
}

// refused repeats a refused order later, unless the machine will order it again.
func (v *forwarder) refused(order *order, err error) {
	if !cluster.OrderedAnew(err) {
		v.later(order, err)
	}
}

// later repeats an order after a pause.
func (v *forwarder) later(order *order, err error) {
	if v.Over.Err() != nil {
		return
	}
	if order.tries == 0 {
		v.b.Log.Warn("a dead message cannot be moved now", "queue", order.Queue, "msg", order.Seq, "err", err)
	}
	again := *order
	again.tries++
	v.b.Clock.AfterFunc(min(retryMove<<min(order.tries, 10), retryMoveMost), func() { v.Add(again) })
}

func (v *forwarder) move(order *order) {
	if t := v.b.Routes.Load(); v.b.Placement.Lags() && !t.Deleted(order.Queue) {
		if _, ok := t.QueueByID(order.Queue); !ok && v.b.Placement.Current(v.Over) != nil { // its replica is ahead of the topology here
			return // the broker closes
		}
	}
	t := v.b.Routes.Load()
	p := &forwarding{v: v, order: *order, source: v.b.Placement.Holding(order.Queue, order.Seq)}
	def, ok := t.QueueByID(order.Queue)
	if !ok || p.source == nil {
		return // deleted, and its messages with it
	}
	if v.b.Mode.AnyNode() {
		def = p.source.SettingsOr(def)
	}
	if order.Kind == machine.EffectWithdraw {
		p.late(def)
		return
	}
	if !p.source.IsDying(order.Queue, order.Seq) || p.source.Elsewhere() {
		return // the order came twice, which happens at a change of the leader; the body may be gone by now
	}
	if err := p.read(); err != nil {
		if !p.source.IsDying(order.Queue, order.Seq) {
			return // it was cancelled meanwhile
		}
		if errors.Is(err, storage.ErrNoDescriptor) {
			v.later(&p.order, err)
			return
		}
		v.b.Log.Error("a dead message cannot be read and stays where it died",
			"queue", def.Name, "msg", order.Seq, "err", err)
		return
	}
	p.from = def
	behind := v.b.Placement.Behind() // asked first: it says nothing of an earlier topology
	if t = v.b.Routes.Load(); behind || v.b.Placement.Lags() && (order.missed || p.isLost(t)) {
		if err := v.b.Placement.Current(v.Over); err != nil {
			v.later(&p.order, err)
			return
		}
		t = v.b.Routes.Load()
	}
	p.address(t, def)
	p.tell(def)
	for _, id := range p.targets {
		if v.b.Placement.Of(id) != p.source {
			if err := p.forward(); err != nil && !errors.Is(err, replica.ErrPaid) {
				v.later(&p.order, err)
			}
			return
		}
	}
	if err := p.source.Log.Propose(p); err != nil {
		v.refused(order, err)
	}
}

// fullError converts the answer of full queues to an error that names them.
func (b *Node) fullError(a engine.Answer) error {
	_, refused, err := machine.DecodeRefused(a.Data)
	for _, no := range refused {
		err = errors.Join(err, errtext.Errorf("queue %q: %w", b.QueueName(no.Queue), backend.ErrQueueFull))
	}
	return err
}
