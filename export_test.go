package bourse

import (
	"context"
	"encoding/binary"
	"flag"
	"os"
	"reflect"
	"testing"

	"github.com/boursemq/bourse/internal/local"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/storage"
)

// Goal: tests from outside can compare whole topologies, and see what must not grow. Method: the encoding, which is equal for
// equal topologies; counts.

func (b *Broker) EncodedTopology() []byte { return b.topology.Load().AppendTo(nil) }

// Pullers is how many queues a consumer for Get is kept for.
func (b *Broker) Pullers() int {
	b.pullers.mu.Lock()
	defer b.pullers.mu.Unlock()
	return len(b.pullers.all)
}

// Resting reports whether nobody who waited for room is on the way into a queue, and each schedule has its time in the log. What was
// logged has come to the handler then.
func (b *Broker) Resting() bool {
	states, _ := b.placement.first.scheduleStates()
	for i := range states {
		if states[i].Due == 0 && b.scheduler.waiting(&states[i]) == "" {
			return false
		}
	}
	for def := range b.topology.Load().Queues {
		shard := b.placement.of(def.ID)
		if shard == nil {
			continue
		}
		shard.mu.Lock()
		door := shard.fullQueues[def.ID]
		flying := door != nil && door.flying > 0
		shard.mu.Unlock()
		if flying {
			return false
		}
	}
	logging.Flush(b.log)
	return true
}

// StopScheduler leaves schedules as they are when they have just been declared.
func StopScheduler(b *Broker) { b.scheduler.stop() }

// Asks reports whether a schedule is at work. One whose run is held until the program declares it is not.
func Asks(b *Broker) bool {
	first := b.placement.first
	first.mu.Lock()
	defer first.mu.Unlock()
	for def := range first.m.Topology.Schedules {
		if a := first.m.Schedule(def.ID); a.Asked && !b.scheduler.wait.holds(a) {
			return true
		}
	}
	return false
}

// TransientParts is how many queues have one.
func (b *Broker) TransientParts() int {
	if open := b.placement.transientParts.open.Load(); open != nil {
		return len(*open)
	}
	return 0
}

// Pause is what Work does when it stops.
func (s *Subscription) Pause() { s.local().pause() }

// ackRoom is the room for acks in the next record of s, and the least that there can be.
func (s *Subscription) ackRoom() (room, least int) {
	a := &s.local().acks
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.room, leastAckRoom
}

func (s *Subscription) local() *consumer {
	c, _ := s.from.consumer.(*consumer)
	return c
}

// Routes reports whether the broker routes to a queue of that name.
func (b *Broker) Routes(queue string) bool {
	_, ok := b.topology.Load().Queue(queue)
	return ok
}

// Served waits until consumers can attach to every queue that is led here.
func (b *Broker) Served(ctx context.Context) {
	for _, s := range b.placement.all() {
		_ = s.serves(ctx) // an error: it is led elsewhere
	}
}

// Crowd is what is at the doors of full queues or near them, and how many stand outside. At rest there are none, and no doors.
func Crowd(b *Broker) (near int64, outside, doors int) {
	near, outside = b.inFlight.Crowd()
	for _, s := range b.placement.all() {
		s.mu.Lock()
		doors += len(s.fullQueues)
		s.mu.Unlock()
	}
	return near, outside, doors
}

// Weighed is what the budget counts of messages and ids.
func (b *Broker) Weighed() int64 {
	m := b.inFlight.Usage()
	return m.Waiting + m.Transient + m.IDs
}

// Rewrite reports whether what is in testdata is to be made anew.
func Rewrite() bool { return *rewriteGolden }

var rewriteGolden = flag.Bool("rewrite", false, "make the answers beside the golden directories anew")

// LaterCommands are commands that a later version could have written, by what is new in them.
func LaterCommands(queue string, b *Broker) map[string][]byte {
	def, _ := b.topology.Load().Queue(queue)
	m := machine.AppendMessage(nil, &machine.Message{Body: []byte("later")}, machine.MessageID{Instance: 1, Number: 2}, nil)
	flags, n := binary.Uvarint(m)
	enqueue := machine.AppendTargets(machine.AppendHeader(nil, machine.CmdEnqueue, 1), []queueID{def.ID})
	ds := []machine.Declaration{machine.Settings{Name: "later"}}
	declare := machine.AppendDeclare(nil, 1, 0, machine.TopologyLimits{}, ds)
	declare[len(declare)-len(machine.AppendDeclarations(nil, ds))]++
	return map[string][]byte{
		"a kind":                  machine.AppendHeader(nil, 200, 1),
		"a flag of a message":     append(binary.AppendUvarint(enqueue, flags|(machine.FlagsKnown+1)), m[n:]...),
		"a version of a declare":  declare,
		"more behind a command":   append(machine.AppendTick(nil, 1), 1),
		"a verdict on a delivery": machine.Settle{Queue: def.ID, Verdict: machine.VerdictDone + 1}.AppendTo(nil, 1),
	}
}

// Home is the number of the segment that m was first written to, and the place of its record there.
func (m *Browsed) Home() (segment, offset int) { return int(m.ref >> 32), int(uint32(m.ref)) }

// RepairOn is Repair on a file system of which shadow gives a copy.
func RepairOn(ctx context.Context, files storage.FS, shadow func() storage.FS, dir string) (RepairReport, error) {
	return repairOn(ctx, files, shadow, dir)
}

// TestMain makes blocks small, but where it matters how large they are.
func TestMain(m *testing.M) {
	flag.Parse()
	if f := flag.Lookup("test.bench"); f == nil || f.Value.String() == "" {
		machine.ShrinkBlocks()
	}
	os.Exit(m.Run())
}

// Unprepared is how many messages of a queue its commands have gone over themselves.
func Unprepared(b *Broker, queue string) int {
	def, _ := b.topology.Load().Queue(queue)
	s := b.placement.of(def.ID)
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m.Queues[def.ID].Unprepared()
}

// Undrafted is how many declarations and bindings commands have gone over themselves.
func Undrafted(b *Broker) int {
	s := b.placement.first
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m.Undrafted()
}

// Commands returns the index of the last command of the first shard.
func Commands(b *Broker) int {
	s := b.placement.first
	s.mu.Lock()
	defer s.mu.Unlock()
	return int(s.index)
}

// Meters returns for how many queues figures are kept.
func Meters(b *Broker) int { return max(b.meters.queues.Len(), b.handlers.Len()) }

// Untimed switches the histograms of confirms and of a queue off, or on again.
func Untimed(b *Broker, queue string, off bool) {
	def, _ := b.topology.Load().Queue(queue)
	b.meters.confirms.Off.Store(off)
	b.handlerTimes(def.ID).Off.Store(off)
	s := b.placement.of(def.ID)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.m.Queues[def.ID].Untimed(off)
}

// ConvoysAlways lets each Publish that suits a convoy take one, also a lone one. Call it before b is used.
func ConvoysAlways(b *Broker) { b.convoys.from = 0 }

// StopsAlways lets convoys use several stops as soon as there are several callers. Call it before b is used.
func StopsAlways(b *Broker) { b.convoys.each = 1 }

// StopsServed is how many stops callers go to.
func StopsServed(b *Broker) int { return int(b.convoys.served.Load()) }

// ForgetStop makes the caller draw another stop, as if it ran on another processor.
func ForgetStop(b *Broker) {
	for b.convoys.numbers.Get() != nil {
		continue
	}
}

// HasConvoys reports whether a Publish can take a convoy.
func HasConvoys(b *Broker) bool { return b.convoys.log != nil }

// HoldWriter stops the log's writer, so that no convoy departs until release. It returns when the writer stands still.
func HoldWriter(b *Broker) (release func()) {
	held, free := make(chan struct{}), make(chan struct{})
	b.convoys.log.BeforeWrite(func(local.ProposeMany) { close(held); <-free })
	<-held
	return func() { close(free) }
}

// Seated is how many seats are taken in the convoys that are open.
func Seated(b *Broker) (n int) {
	for i := range b.convoys.stops {
		at := &b.convoys.stops[i]
		at.mu.Lock()
		if at.open != nil {
			n += at.open.n
		}
		at.mu.Unlock()
	}
	return n
}

// RefuseProposals makes the log refuse as it does during Close.
func RefuseProposals(b *Broker) { b.convoys.log.Refuse() }

// HasSlab reports whether a transient queue has taken a slab for its commands.
func HasSlab(b *Broker, queue string) bool {
	def, _ := b.topology.Load().Queue(queue)
	l, _ := b.placement.of(def.ID).log.(*local.MemoryLog)
	return !reflect.ValueOf(l).Elem().FieldByName("open").IsNil()
}
