package bourse

import (
	"context"
	"encoding/binary"
	"flag"
	"os"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/boursemq/bourse/internal/embedded"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/storage"
)

// Goal: tests from outside can compare whole topologies, and see what must not grow. Method: the encoding, which is equal for
// equal topologies; counts.

// Behind maps the clients that the flag -remote makes to the brokers of their servers.
var Behind sync.Map

// inner returns the backend of a broker in this process.
func (b *Broker) inner() *embedded.Node {
	if far, ok := Behind.Load(b); ok {
		b, _ = far.(*Broker)
	}
	n, _ := b.backend.(*embedded.Node)
	return n
}

// private returns a field of another package's struct by its path, so that no package has to export something for these tests alone.
func private(of any, path ...string) reflect.Value {
	v := reflect.ValueOf(of)
	for _, name := range path {
		v = reflect.Indirect(v).FieldByName(name)
	}
	return reflect.NewAt(v.Type(), v.Addr().UnsafePointer()).Elem()
}

// privateAs returns the address of such a field as a T.
func privateAs[T any](of any, path ...string) T {
	v, _ := private(of, path...).Addr().Interface().(T)
	return v
}

// replicaOf returns the replica that has a queue, and the id of the queue.
func (b *Broker) replicaOf(queue string) (*replica.Replica, queueID) {
	def, _ := b.inner().Routes.Load().Queue(queue)
	return b.inner().Placement.Of(def.ID), def.ID
}

func (b *Broker) EncodedTopology() []byte { return b.inner().Routes.Load().AppendTo(nil) }

// Pullers is how many queues a consumer for Get is kept for.
func (b *Broker) Pullers() int {
	mu := privateAs[sync.Locker](b.inner(), "pullers", "mu")
	mu.Lock()
	defer mu.Unlock()
	return private(b.inner(), "pullers", "all").Len()
}

// Resting reports whether nobody who waited for room is on the way into a queue, and each schedule has its time in the log. What was
// logged has come to the handler then.
func (b *Broker) Resting() bool {
	busy := anySchedule(b, func(a *machine.ScheduleState, s ScheduleStats) bool { return a.Due == 0 && s.Waiting == "" })
	for _, s := range b.inner().Placement.All() {
		s.Look(func(*machine.Machine) {
			for _, full := range private(s, "fullQueues").Seq2() {
				busy = busy || full.Elem().FieldByName("flying").Int() > 0
			}
		})
	}
	if !busy {
		logging.Flush(b.log)
	}
	return !busy
}

func anySchedule(b *Broker, is func(*machine.ScheduleState, ScheduleStats) bool) bool {
	states, _ := b.inner().Placement.First.ScheduleStates()
	return len(states) > 0 && slices.ContainsFunc(b.Stats().Schedules, func(s ScheduleStats) bool {
		return slices.ContainsFunc(states, func(a machine.ScheduleState) bool { return a.Name == s.Name && is(&a, s) })
	})
}

// StopScheduler leaves schedules as they are when they have just been declared.
func StopScheduler(b *Broker) {
	privateAs[interface{ Stop() }](b.inner(), "scheduler", "Background").Stop()
}

// Asks reports whether a schedule is at work. One whose run is held until the program declares it is not.
func Asks(b *Broker) bool {
	return anySchedule(b, func(a *machine.ScheduleState, s ScheduleStats) bool { return a.Asked && !s.Held })
}

// TransientParts is how many queues have one.
func (b *Broker) TransientParts() (n int) {
	for _, s := range b.inner().Placement.All() {
		if s.Base != nil {
			n++
		}
	}
	return n
}

// Pause is what Work does when it stops.
func (s *Subscription) Pause() { s.local().Pause() }

func (s *Subscription) local() *replica.Consumer {
	c, _ := s.from.Consumer.(*replica.Consumer)
	return c
}

// Routes reports whether the broker routes to a queue of that name.
func (b *Broker) Routes(queue string) bool {
	_, ok := b.inner().Routes.Load().Queue(queue)
	return ok
}

// Served waits until consumers can attach to every queue that is led here.
func (b *Broker) Served(ctx context.Context) {
	for _, s := range b.inner().Placement.All() {
		_ = s.Serves(ctx) // an error: it is led elsewhere
	}
}

// Crowd is what is at the doors of full queues or near them, and how many stand outside. At rest there are none, and no doors.
func Crowd(b *Broker) (near int64, outside, doors int) {
	near, outside = b.inner().Gate.Crowd()
	for _, s := range b.inner().Placement.All() {
		s.Look(func(*machine.Machine) { doors += private(s, "fullQueues").Len() })
	}
	return near, outside, doors
}

// Weighed is what the budget counts of messages and ids.
func (b *Broker) Weighed() int64 {
	m := b.inner().Gate.Usage()
	return m.Waiting + m.Transient + m.IDs
}

// Rewrite reports whether what is in testdata is to be made anew.
func Rewrite() bool { return *rewriteGolden }

var rewriteGolden = flag.Bool("rewrite", false, "make the answers beside the golden directories anew")

// LaterCommands are commands that a later version could have written, by what is new in them.
func LaterCommands(queue string, b *Broker) map[string][]byte {
	def, _ := b.inner().Routes.Load().Queue(queue)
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
func Unprepared(b *Broker, queue string) (n int) {
	s, id := b.replicaOf(queue)
	s.Look(func(m *machine.Machine) { n = m.Queues[id].Unprepared() })
	return n
}

// Undrafted is how many declarations and bindings commands have gone over themselves.
func Undrafted(b *Broker) (n int) {
	b.inner().Placement.First.Look(func(m *machine.Machine) { n = m.Undrafted() })
	return n
}

// Commands returns the index of the last command of the first shard.
func Commands(b *Broker) (n int) {
	s := b.inner().Placement.First
	s.Look(func(*machine.Machine) { n = int(private(s, "index").Uint()) })
	return n
}

// Meters returns for how many queues figures are kept.
func Meters(b *Broker) int { return max(b.inner().Meters.Queues.Len(), b.handlers.Len()) }

// Untimed switches the histograms of confirms and of a queue off, or on again.
func Untimed(b *Broker, queue string, off bool) {
	s, id := b.replicaOf(queue)
	b.inner().Meters.Confirms.Off.Store(off)
	b.handlerTimes(id).Off.Store(off)
	s.Look(func(m *machine.Machine) { m.Queues[id].Untimed(off) })
}

// ConvoysAlways lets each Publish that suits a convoy take one, also a lone one. Call it before b is used.
func ConvoysAlways(b *Broker) { private(b.inner(), "convoys", "from").SetInt(0) }

// StopsAlways lets convoys use several stops as soon as there are several callers. Call it before b is used.
func StopsAlways(b *Broker) { private(b.inner(), "convoys", "each").SetInt(1) }

// StopsServed is how many stops callers go to.
func StopsServed(b *Broker) int {
	return int(privateAs[*atomic.Uint32](b.inner(), "convoys", "served").Load())
}

// ForgetStop makes the caller draw another stop, as if it ran on another processor.
func ForgetStop(b *Broker) {
	for privateAs[*sync.Pool](b.inner(), "convoys", "numbers").Get() != nil {
		continue
	}
}

// HasConvoys reports whether a Publish can take a convoy.
func HasConvoys(b *Broker) bool { return b.convoyLog() != nil }

// HoldWriter stops the log's writer, so that no convoy departs until release. It returns when the writer stands still.
func HoldWriter(b *Broker) (release func()) {
	held, free := make(chan struct{}), make(chan struct{})
	b.convoyLog().BeforeWrite(func(localengine.ProposeMany) { close(held); <-free })
	<-held
	return func() { close(free) }
}

// Seated is how many seats are taken in the convoys that are open.
func Seated(b *Broker) (n int) {
	stops := private(b.inner(), "convoys", "stops")
	for i := range stops.Len() {
		at := stops.Index(i).Addr().Interface()
		mu := privateAs[sync.Locker](at, "mu")
		mu.Lock()
		if !private(at, "open").IsNil() {
			n += int(private(at, "open", "n").Int())
		}
		mu.Unlock()
	}
	return n
}

// RefuseProposals makes the log refuse as it does during Close.
func RefuseProposals(b *Broker) { b.convoyLog().Refuse() }

// HasSlab reports whether a transient queue has taken a slab for its commands.
func HasSlab(b *Broker, queue string) bool {
	s, _ := b.replicaOf(queue)
	return !private(s.Log, "open").IsNil()
}

func (b *Broker) convoyLog() *localengine.Log {
	return *privateAs[**localengine.Log](b.inner(), "convoys", "log")
}
