package api_test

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

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded"
	"github.com/boursemq/bourse/internal/embedded/consumer"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/meter"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/storage"
)

// This file gives the tests access to what the public API does not show. It reaches the backend through backend.PartsOf, and private
// fields by reflection, so a renamed field fails only when a test runs.

// behind maps the clients that the flag -remote makes to the brokers of their servers.
var behind sync.Map

// nodeOf returns the backend of a broker in this process.
func nodeOf(b *bourse.Broker) *embedded.Broker {
	if far, ok := behind.Load(b); ok {
		b, _ = far.(*bourse.Broker)
	}
	n, _ := backend.PartsOf(b).Backend.(*embedded.Broker)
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
func replicaOf(b *bourse.Broker, queue string) (*replica.Replica, model.QueueID) {
	def, _ := nodeOf(b).Routes.Load().Queue(queue)
	return nodeOf(b).Replicas.Of(def.ID), def.ID
}

func encodedTopology(b *bourse.Broker) []byte { return nodeOf(b).Routes.Load().AppendTo(nil) }

// getConsumers returns the number of queues for which the broker keeps a hidden consumer for Get.
func getConsumers(b *bourse.Broker) int {
	mu := privateAs[sync.Locker](nodeOf(b), "getter", "mu")
	mu.Lock()
	defer mu.Unlock()
	return private(nodeOf(b), "getter", "all").Len()
}

// atRest reports whether no blocked publish is on its way into a queue, and each schedule has its next run in the log. If so, it also
// flushes the logger.
func atRest(b *bourse.Broker) bool {
	busy := anySchedule(b, func(a *model.ScheduleState, s bourse.ScheduleStats) bool { return a.Due == 0 && s.Waiting == "" })
	for _, s := range nodeOf(b).Replicas.All() {
		s.State.Look(func(*machine.Machine) {
			for _, full := range private(s, "Backpressure", "full").Seq2() {
				busy = busy || full.Elem().FieldByName("inFlight").Int() > 0
			}
		})
	}
	if !busy {
		logging.Flush(backend.PartsOf(b).Log)
	}
	return !busy
}

func anySchedule(b *bourse.Broker, is func(*model.ScheduleState, bourse.ScheduleStats) bool) bool {
	states, _ := nodeOf(b).Replicas.First.Metadata.Schedules()
	return len(states) > 0 && slices.ContainsFunc(inspect.Stats(inspect.OrPanic, b).Schedules, func(s bourse.ScheduleStats) bool {
		return slices.ContainsFunc(states, func(a model.ScheduleState) bool { return a.Name == s.Name && is(&a, s) })
	})
}

// stopScheduler stops the scheduler, so that schedules stay as they are right after their declaration.
func stopScheduler(b *bourse.Broker) {
	privateAs[interface{ Stop() }](nodeOf(b), "scheduler", "TaskQueue").Stop()
}

// transientOverlays returns the number of durable queues that have an overlay for transient messages.
func transientOverlays(b *bourse.Broker) (n int) {
	for _, s := range nodeOf(b).Replicas.All() {
		if s.Base != nil {
			n++
		}
	}
	return n
}

// consumerOf returns the consumer behind a subscription of a broker in this process.
func consumerOf(s *bourse.Subscription) *consumer.Consumer {
	c, _ := backend.ConsumerOf(s).(*consumer.Consumer)
	return c
}

// routesTo reports whether the broker routes to a queue of that name.
func routesTo(b *bourse.Broker, queue string) bool {
	_, ok := nodeOf(b).Routes.Load().Queue(queue)
	return ok
}

// awaitServed waits until consumers can attach to every queue that is led here.
func awaitServed(ctx context.Context, b *bourse.Broker) {
	for _, s := range nodeOf(b).Replicas.All() {
		_ = s.Leader.AwaitServing(ctx) // an error: it is led elsewhere
	}
}

// blockedPublishers returns the number of publishes that are blocked at full queues, the number that wait for a slot in that budget, and
// the number of queues with a waiting line. All three are zero in an idle broker.
func blockedPublishers(b *bourse.Broker) (near int64, outside, lines int) {
	near, outside = nodeOf(b).Gate.Blocked()
	for _, s := range nodeOf(b).Replicas.All() {
		s.State.Look(func(*machine.Machine) { lines += private(s, "Backpressure", "full").Len() })
	}
	return near, outside, lines
}

// accountedBytes returns the memory of messages and IDs that counts against the memory limit.
func accountedBytes(b *bourse.Broker) int64 {
	m := nodeOf(b).Gate.Usage()
	return m.Waiting + m.Transient + m.IDs
}

// rewriting reports whether the flag -rewrite asks to regenerate the test data.
func rewriting() bool { return *rewriteGolden }

var rewriteGolden = flag.Bool("rewrite", false, "make the answers beside the golden directories anew")

// laterCommands returns commands that a later version could have written, keyed by what is new in them.
func laterCommands(queue string, b *bourse.Broker) map[string][]byte {
	def, _ := nodeOf(b).Routes.Load().Queue(queue)
	m := model.AppendMessage(nil, &model.Message{Body: []byte("later")}, model.MessageID{Instance: 1, Number: 2}, nil)
	flags, n := binary.Uvarint(m)
	enqueue := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, 1), []model.QueueID{def.ID})
	ds := []model.Declaration{model.Settings{Name: "later"}}
	declare := machine.AppendDeclare(nil, 1, 0, topology.Limits{}, ds)
	declare[len(declare)-len(model.AppendDeclarations(nil, ds))]++
	return map[string][]byte{
		"a kind":                     model.AppendHeader(nil, 200, 1),
		"a flag of a message":        append(binary.AppendUvarint(enqueue, flags|(model.FlagsKnown+1)), m[n:]...),
		"a version of a declare":     declare,
		"more behind a command":      append(machine.AppendTick(nil, 1), 1),
		"a settlement of a delivery": model.Settle{Queue: def.ID, Kind: model.SettleDone + 1}.AppendTo(nil, 1),
	}
}

// homeOf returns the number of the segment that m was first written to, and the offset of its record there.
func homeOf(m *bourse.Browsed) (segment, offset int) {
	ref := private(m, "ref").Uint()
	return int(ref >> 32), int(uint32(ref))
}

// locationOf returns the queue's id and the position that m was browsed at.
func locationOf(m *bourse.Browsed) (model.QueueID, model.Position) {
	return *privateAs[*model.QueueID](m, "id"), *privateAs[*model.Position](m, "position")
}

// converted returns declarations as a Broker passes them to its backend.
func converted(t *testing.T, declarations ...bourse.Declaration) []model.Declaration {
	var recorder declareRecorder
	b, _ := backend.NewBroker(&recorder, nil, nil).(*bourse.Broker)
	require.NoError(t, b.Declare(t.Context(), declarations...))
	return recorder.declared
}

// settingsOf is converted for one queue.
func settingsOf(t *testing.T, q bourse.Queue) model.Settings {
	return converted(t, q)[0].(model.Settings)
}

// declareRecorder is a backend that only records the argument of Declare.
type declareRecorder struct {
	backend.Backend
	declared []model.Declaration
}

func (r *declareRecorder) Declare(_ context.Context, ds []model.Declaration) error {
	r.declared = ds
	return nil
}

// repairOn is Repair on a given file system. shadow returns a copy of that file system.
func repairOn(ctx context.Context, files storage.FS, shadow func() storage.FS, dir string) (bourse.RepairReport, error) {
	report, err := backend.RepairOn(ctx, files, shadow, dir)
	return report.(bourse.RepairReport), err
}

// TestMain shrinks the blocks of the backlog, so that small tests cross block boundaries. Benchmarks keep the real size.
func TestMain(m *testing.M) {
	testenv.CollectRarely()
	flag.Parse()
	if f := flag.Lookup("test.bench"); f == nil || f.Value.String() == "" {
		machine.ShrinkBlocks()
	}
	os.Exit(m.Run())
}

// unprepared returns the number of messages of a queue that commands had to process themselves, because no caller had prepared the work.
func unprepared(b *bourse.Broker, queue string) (n int) {
	s, id := replicaOf(b, queue)
	s.State.Look(func(m *machine.Machine) { n = m.Queues[id].Unprepared() })
	return n
}

// undrafted returns the number of declarations and bindings that commands had to process themselves.
func undrafted(b *bourse.Broker) (n int) {
	nodeOf(b).Replicas.First.State.Look(func(m *machine.Machine) { n = m.Undrafted() })
	return n
}

// commandCount returns the index of the last command of the first log.
func commandCount(b *bourse.Broker) (n int) {
	s := nodeOf(b).Replicas.First
	s.State.Look(func(*machine.Machine) { n = int(s.State.IndexLocked()) })
	return n
}

// meteredQueues returns the number of queues for which the broker keeps metrics.
func meteredQueues(b *bourse.Broker) int {
	return max(nodeOf(b).Meters.Queues.Len(), handlerMeters(b).Len())
}

// handlerMeters returns the histograms of the run times of handlers.
func handlerMeters(b *bourse.Broker) *meter.Handlers {
	return privateAs[*meter.Handlers](b, "handlers")
}

// setUntimed switches the histograms of confirms and of a queue off, or on again.
func setUntimed(b *bourse.Broker, queue string, off bool) {
	s, id := replicaOf(b, queue)
	nodeOf(b).Meters.Confirms.Off.Store(off)
	handlerMeters(b).Stopwatch(nodeOf(b).Known(), id).Off.Store(off)
	s.State.Look(func(m *machine.Machine) { m.Queues[id].Untimed(off) })
}

// alwaysBatch makes every eligible Publish join a batch, even without concurrency. Call it before b is used.
func alwaysBatch(b *bourse.Broker) { private(nodeOf(b), "batcher", "minPending").SetInt(0) }

// alwaysStripe makes publish batching use several stripes as soon as there are several callers. Call it before b is used.
func alwaysStripe(b *bourse.Broker) { private(nodeOf(b), "batcher", "perStripe").SetInt(1) }

// stripesInUse returns the number of stripes over which callers of Publish are spread.
func stripesInUse(b *bourse.Broker) int {
	return int(privateAs[*atomic.Uint32](nodeOf(b), "batcher", "active").Load())
}

// forgetStripe makes the caller pick another stripe, as if it ran on another CPU.
func forgetStripe(b *bourse.Broker) {
	for privateAs[*sync.Pool](nodeOf(b), "batcher", "cpuNumbers").Get() != nil {
		continue
	}
}

// batchesPublishes reports whether the broker batches concurrent calls of Publish.
func batchesPublishes(b *bourse.Broker) bool { return batchLog(b) != nil }

// holdWriter blocks the log's writer, so that no batch is written until release is called. It returns once the writer is blocked.
func holdWriter(b *bourse.Broker) (release func()) {
	held, free := make(chan struct{}), make(chan struct{})
	batchLog(b).BeforeWrite(func(localengine.ProposeMany) { close(held); <-free })
	<-held
	return func() { close(free) }
}

// slotsTaken returns the number of publishes in the batches that are still open.
func slotsTaken(b *bourse.Broker) (n int) {
	stops := private(nodeOf(b), "batcher", "stripes")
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

// refuseProposals makes the log refuse proposals, as it does during Close.
func refuseProposals(b *bourse.Broker) { batchLog(b).Refuse() }

// hasSlab reports whether a transient queue has taken a slab for its commands.
func hasSlab(b *bourse.Broker, queue string) bool {
	s, _ := replicaOf(b, queue)
	return !private(s.Log.Engine(), "open").IsNil()
}

func batchLog(b *bourse.Broker) *localengine.Log {
	return *privateAs[**localengine.Log](nodeOf(b), "batcher", "log")
}
