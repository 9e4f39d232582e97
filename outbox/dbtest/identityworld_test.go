package dbtest_test

import (
	"context"
	"database/sql"
	"errors"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/outbox"
	"github.com/boursemq/bourse/outbox/dbtest/internal/databases"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/replicatetest"
	"github.com/boursemq/bourse/storage"
)

// A world is the database and the present broker of a story.
type world struct {
	*instance
	clock   *bourse.TestClock // of a single process
	fs      *storage.MemFS
	cluster *replicatetest.Cluster
	keys    map[string]bool // all results of Run.Key
}

func newWorld(t *testing.T, d *databases.Database) *world {
	w := &world{instance: newInstance(t, d), clock: bourse.NewTestClock(time.Now()), fs: new(storage.MemFS), keys: map[string]bool{}}
	w.open(w.fs, "data")
	return w
}

func (w *world) ok(err error) {
	w.t.Helper()
	require.NoError(w.t, err)
}

func (w *world) use(b *bourse.Broker) { w.instance = w.with(b, outbox.Options{}) }

func (w *world) open(fs storage.FS, dir string) {
	e, err := bourse.NewLocalEngine(dir, bourse.LocalOptions{FS: fs, SegmentBytes: 4 << 20})
	w.ok(err)
	w.use(openBroker(w.t, bourse.Options{Engine: e, Clock: w.clock}))
}

func (w *world) kill() {
	w.fs = brokertest.Crashed(w.fs)
	w.ok(w.b.Close())
}

// relay relays the rows that the table has.
func (w *world) relay() {
	stop := w.run()
	w.settled(0)
	w.ok(stop())
}

func (w *world) startCluster() {
	w.cluster = replicatetest.New(w.t, 3, bourse.Options{})
	w.use(w.cluster.Broker(0))
}

func (w *world) stopNode() {
	w.cluster.Stop(0)
	w.use(w.cluster.Broker(1))
}

func (w *world) importIntoCluster() {
	w.setClock() // so that the import moves the times of the messages
	dir := w.restoredDir()
	w.open(nil, dir)
	w.ok(w.b.Close())
	free, err := net.Listen("tcp", "127.0.0.1:0")
	w.ok(err)
	w.ok(free.Close())
	address := free.Addr().String()
	cfg := replicate.Config{
		NodeID: 1, RaftAddress: address, Members: map[uint64]string{1: address}, Groups: 2, Dir: filepath.Join(w.t.TempDir(), "node"),
		Secret: remotetest.Secret,
	}
	w.ok(replicate.Import(w.t.Context(), cfg, dir))
	node, err := replicate.Start(cfg)
	w.ok(err)
	w.use(openBroker(w.t, bourse.Options{Engine: node}))
}

const victim = "the record that will be corrupt"

// publishVictim publishes the message that repair corrupts. Repair cannot apply a corrupt message with a group, so it leaves a gap.
func (w *world) publishVictim() {
	w.declare(bourse.Queue{Name: "victim"})
	w.ok(w.b.Publish(w.t.Context(), job("victim", "g", victim)))
}

func (w *world) repair() {
	w.kill()
	for _, part := range []string{victim[:12], victim[12:]} { // one flipped bit would be mended
		brokertest.Flip(w.t, w.fs, part)
	}
	report, err := backend.RepairOn(w.t.Context(), w.fs, func() storage.FS { return brokertest.Crashed(w.fs) }, "data")
	w.ok(err)
	require.Len(w.t, report.(bourse.RepairReport).Losses, 1)
	w.open(w.fs, "data")
}

// A probe follows the jobs of one source with one mechanism, in queues of its own.
type probe struct {
	*world
	source, mechanism, queue string

	live    bool // its job is not done
	results []string
}

// sources has the ways in which a job comes into being.
var sources = map[string]func(*probe){
	"ID": func(p *probe) { p.ok(p.b.Publish(p.t.Context(), bourse.Message{RoutingKey: p.queue, ID: "id"})) },
	"row": func(p *probe) {
		p.commit(bourse.Message{RoutingKey: p.queue, ID: "id"})
		p.relay()
	},
	"unique": func(p *probe) {
		_, err := bourse.Kind[string]{Name: "k", Queue: p.queue, Unique: true}.Enqueue(p.t.Context(), p.b, "ann")
		p.ok(err)
	},
	"step": func(p *probe) { p.startFlow(flow.Flow{Steps: []flow.Step{p.step("a", p.queue)}}) },
	"OnEnd": func(p *probe) { // at the second end of its flow
		p.startFlowWithOnEnd()
		reject(p, p.get(p.queue+"-other"))
		ack(p, p.get(p.queue))
		p.ok(flow.Retry(p.t.Context(), p.b, p.queue))
		ack(p, p.get(p.queue+"-other"))
	},
}

// mechanisms report whether they take a delivery for a new job. "plain" and "step" are Once, in an ordinary handler and in a durable step.
var mechanisms = map[string]func(*probe, *bourse.Delivery) (bool, error){
	"key": func(p *probe, d *bourse.Delivery) (isNew bool, err error) {
		err = p.durably(d, func(_ context.Context, r *durable.Run) error {
			isNew = !p.keys[r.Key("charge")]
			p.keys[r.Key("charge")] = true
			return nil
		})
		return isNew, err
	},
	"plain": func(p *probe, d *bourse.Delivery) (bool, error) { return p.once(p.t.Context(), d) },
	"step": func(p *probe, d *bourse.Delivery) (isNew bool, err error) {
		ended := p.durably(d, func(ctx context.Context, r *durable.Run) error {
			_, failure := durable.Step(ctx, r, "charge", func(ctx context.Context) (int, error) {
				isNew, err = p.once(ctx, d)
				return 0, errPlanned // or the journal would keep the next call from Once
			})
			return failure
		})
		require.ErrorIs(p.t, ended, errPlanned)
		return isNew, err
	},
}

func (p *probe) once(ctx context.Context, d *bourse.Delivery) (applied bool, err error) {
	err = p.box.Once(ctx, d, func(*sql.Tx) error {
		applied = true
		return nil
	})
	return applied, err
}

func (p *probe) durably(d *bourse.Delivery, h func(context.Context, *durable.Run) error) error {
	return durable.Handler(func(ctx context.Context, r *durable.Run, _ string) error { return h(ctx, r) })(p.t.Context(), "", d)
}

func (p *probe) declareQueues() {
	var all []bourse.Declaration
	for _, name := range []string{p.queue, p.queue + "-other"} {
		q := bourse.Queue{Name: name, AckDeadline: 3 * time.Hour, DeadLetter: bourse.DeadLetter{RoutingKey: name + "-dead"}}
		q.Dedup.UntilDone = p.source == "unique"
		all = append(all, bourse.Queue{Name: name + "-dead"}, q)
	}
	p.declare(all...)
}

func (p *probe) get(queue string) (d *bourse.Delivery) {
	p.t.Helper()
	p.until("a job is in "+queue, func() bool {
		d, _ = p.b.Get(p.t.Context(), queue)
		return d != nil
	})
	return d
}

// call is the handler's work on the next job of a queue. It leaves the delivery unsettled.
func (p *probe) call(queue string) *bourse.Delivery {
	p.t.Helper()
	d := p.get(queue)
	p.observe(d)
	return d
}

func (p *probe) observe(d *bourse.Delivery) {
	p.clock.Advance(time.Millisecond)
	switch isNew, err := mechanisms[p.mechanism](p, d); {
	case errors.Is(err, bourse.ErrPrecondition):
		p.results = append(p.results, "refused")
	case err != nil:
		p.results = append(p.results, err.Error())
	case isNew:
		p.results = append(p.results, "new")
	default:
		p.results = append(p.results, "same")
	}
}

// copyOf returns the message of d with all its headers, for the queue of p.
func (p *probe) copyOf(d *bourse.Delivery) bourse.Message {
	m := d.Message
	m.Exchange = ""
	m.RoutingKey = p.queue
	return m
}

func (p *probe) step(name, queue string) flow.Step {
	return flow.NewStep(name, bourse.Kind[string]{Name: "k", Queue: queue}, "ann")
}

func (p *probe) startFlow(f flow.Flow) {
	f.ID = p.queue
	f.OnDead = flow.CancelRest
	_, err := flow.Start(p.t.Context(), p.b, f)
	p.ok(err)
}

func (p *probe) startFlowWithOnEnd() {
	p.startFlow(flow.Flow{Steps: []flow.Step{p.step("a", p.queue+"-other")}, OnEnd: p.step(flow.OnEnd, p.queue).Job})
}

func (p *probe) awaitEnd() {
	_, err := flow.Wait(p.t.Context(), p.b, p.queue)
	p.ok(err)
}
