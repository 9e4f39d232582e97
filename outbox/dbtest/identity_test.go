package dbtest_test

// Goal: durable.Run.Key and Once follow the table in package identity. Method: each row of it is a story, which is told for each source
// of a job and each mechanism. The result says for each call of the handler whether the mechanism has taken the job for a new one.

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/outbox/dbtest/internal/databases"
)

// A story is a case for a row of the table.
type story struct {
	name          string
	sources       []string     // nil: all
	broker        func(*world) // opens it; nil: a single process
	start, midway func(*world) // they concern the broker, and come before first and then; both may be nil
	first, then   func(*probe) // the two halves; then may be nil
	cluster       bool         // it runs in real time
	durableOnly   bool

	want   string
	unless map[string]string // the differences that the manual promises, by mechanism/source, mechanism, or "once" for both uses of Once
}

const (
	sameJob    = "new same"
	anotherJob = "new new"
)

var (
	uniqueIsRefused = map[string]string{"plain/unique": "new refused"}
	sameJobForOnce  = map[string]string{"once": sameJob}
)

var stories = []story{
	{name: "retry", first: runs(nack), then: runs(ack), want: sameJob},
	{name: "retry by a client", first: runs(nack), midway: (*world).dial, then: runs(ack), want: sameJob},
	{name: "retry after the clock was set", first: runs(nack), midway: (*world).setClock, then: runs(ack), want: sameJob},
	{name: "wake-up", first: runs(sleep), midway: (*world).passAnHour, then: runs(ack), want: sameJob},
	{name: "crash", first: runs(hold), midway: (*world).crash, then: runs(ack), want: sameJob},
	{
		name: "failover", cluster: true, broker: (*world).startCluster, first: runs(nack), midway: (*world).stopNode, then: runs(ack),
		want: sameJob,
	},
	{name: "replay", first: runs(reject), then: replays, want: sameJob, unless: uniqueIsRefused},
	{name: "edit and replay", first: runs(reject), then: editsAndReplays, want: sameJob, unless: uniqueIsRefused},
	{name: "returned dead letter", first: runs(reject), then: returns, want: sameJob},
	{name: "flow.Retry of a dead step", sources: []string{"step", "OnEnd"}, first: runs(reject), then: retriesFlow, want: sameJob},
	{name: "flow.Retry of a cancelled step", sources: []string{"step"}, first: isCancelledByItsFlow, then: retriesFlow, want: sameJob},
	{name: "restore", first: runs(hold), midway: (*world).restore, then: runs(ack), want: sameJob},
	{name: "import", cluster: true, first: runs(nack), midway: (*world).importIntoCluster, then: runs(ack), want: sameJob},
	{name: "repair", first: runs(hold), midway: (*world).corruptAndRepair, then: runs(ack), want: sameJob},
	{
		name: "repair of an earlier record", sources: []string{"ID", "row", "unique", "step"}, start: (*world).publishVictim,
		first: runs(hold), midway: (*world).repair, then: runs(ack), want: sameJob,
	},
	{name: "row relayed twice", sources: []string{"row"}, first: isRelayedTwice, want: anotherJob, unless: sameJobForOnce},

	{
		name: "ID of a finished job", first: runs(ack), midway: (*world).forgetFlows, then: runs(ack), want: anotherJob,
		unless: map[string]string{"plain/ID": sameJob, "step/ID": sameJob},
	},
	{name: "copies without the ID", first: copies(func(_ *probe, m *bourse.Message) { m.ID = "" }), want: news(1 + len(ways))},
	{name: "copies in other queues", first: copies(toNewQueue), want: news(1 + len(ways))},
	{
		name: "copies with the ID", first: copies(func(*probe, *bourse.Message) {}), want: news(1 + len(ways)),
		unless: map[string]string{
			"once": "new" + strings.Repeat(" same", len(ways)), "plain/unique": news(1 + len(ways)), "step/unique": news(1 + len(ways)),
		},
	},
	{name: "copies through the outbox", first: copiesThroughTheOutbox, want: news(3)},
	{name: "runs of a schedule", sources: []string{"ID"}, first: isScheduled, want: news(3)},
	{name: "queues of a fan-out", first: fansOut, want: news(3)},
	{name: "Continue", durableOnly: true, first: runs(continues), then: runs(nack, continues, ack), want: "new new same new"},
	{
		name: "ends of a flow", sources: []string{"OnEnd"}, first: endsThreeTimes, want: "new same new same new same",
		unless: map[string]string{"key": "new same same same same same"},
	},
	{
		name: "dead OnEnd of a forgotten flow", sources: []string{"OnEnd"}, first: diesAtItsSecondEnd, midway: (*world).forgetFlows,
		then: replaysTwice, want: "new new same", unless: map[string]string{"key": "new same same"},
	},
}

func news(n int) string { return strings.TrimSpace(strings.Repeat("new ", n)) }

func TestTheSameJob(t *testing.T) {
	for _, s := range stories {
		t.Run(s.name, func(t *testing.T) {
			databases.Each(t, func(t *testing.T, d *databases.Database) {
				if s.cluster || d.HasServer() {
					s.tell(newWorld(t, d))
					return
				}
				synctest.Test(t, func(t *testing.T) {
					w := newWorld(t, d)
					w.inBubble = true
					s.tell(w)
				})
			})
		})
	}
}

func (s *story) tell(w *world) {
	var probes []*probe
	for source := range sources {
		for mechanism := range mechanisms {
			if (s.sources == nil || slices.Contains(s.sources, source)) && (mechanism != "plain" || !s.durableOnly) {
				probes = append(probes, &probe{world: w, source: source, mechanism: mechanism, queue: mechanism + "-" + source})
			}
		}
	}
	if s.broker != nil {
		s.broker(w)
	}
	for _, p := range probes {
		p.declareQueues()
	}
	if s.start != nil {
		s.start(w)
	}
	for _, p := range probes {
		s.first(p)
	}
	if s.midway != nil {
		s.midway(w)
	}
	for _, p := range probes {
		if s.then != nil {
			s.then(p)
		}
		want := cmp.Or(s.unless[p.mechanism+"/"+p.source], s.unless[p.mechanism])
		if p.mechanism != "key" {
			want = cmp.Or(want, s.unless["once"])
		}
		assert.Equal(w.t, cmp.Or(want, s.want), strings.Join(p.results, " "), "%s for the source %s", p.mechanism, p.source)
	}
}

// The ways in which a call of the handler ends.

func hold(*probe, *bourse.Delivery)     {}
func nack(p *probe, d *bourse.Delivery) { p.ok(d.NackAfter(0)) }

func ack(p *probe, d *bourse.Delivery) {
	p.ok(d.AckSync(p.t.Context()))
	p.live = false
}

func reject(p *probe, d *bourse.Delivery) {
	p.ok(d.Reject("planned"))
	p.until("it is dead", func() bool { return brokertest.Stats(p.t, p.b, d.Queue+"-dead").Ready == 1 })
}

func sleep(p *probe, d *bourse.Delivery) {
	p.ok(p.durably(d, func(ctx context.Context, r *durable.Run) error { return durable.Sleep(ctx, r, "sleep", time.Minute) }))
}

func continues(p *probe, d *bourse.Delivery) {
	p.ok(p.durably(d, func(ctx context.Context, r *durable.Run) error { return durable.Continue(ctx, r, "next") }))
}

// The halves of the stories.

// runs calls the handler once for each ending. It first enqueues a job, unless there is one.
func runs(endings ...func(*probe, *bourse.Delivery)) func(*probe) {
	return func(p *probe) {
		if !p.live {
			sources[p.source](p)
			p.live = true
		}
		for _, end := range endings {
			end(p, p.call(p.queue))
		}
	}
}

func (p *probe) replay() {
	done, err := p.b.Replay(p.t.Context(), p.queue+"-dead", bourse.ReplayOptions{RunOrphans: true}) // the flow of a step has ended
	p.ok(err)
	require.Equal(p.t, 1, done.Moved)
}

func replays(p *probe) {
	p.replay()
	ack(p, p.call(p.queue))
}

func replaysTwice(p *probe) {
	p.replay()
	reject(p, p.call(p.queue))
	replays(p)
}

func editsAndReplays(p *probe) {
	letters, err := brokertest.Browse(p.b, p.queue+"-dead")
	p.ok(err)
	p.ok(p.b.Edit(p.t.Context(), letters[0].Locator, func(m *bourse.Message) error {
		m.Headers = map[string]any{"corrected": true}
		return nil
	}))
	replays(p)
}

func returns(p *probe) {
	d := p.get(p.queue + "-dead")
	p.ok(d.AckAndPublish(p.t.Context(), p.copyOf(d)))
	ack(p, p.call(p.queue))
}

func retriesFlow(p *probe) {
	p.ok(flow.Retry(p.t.Context(), p.b, p.queue))
	ack(p, p.call(p.queue))
}

func isCancelledByItsFlow(p *probe) {
	p.startFlow(flow.Flow{Steps: []flow.Step{p.step("a", p.queue), p.step("b", p.queue+"-other")}})
	nack(p, p.call(p.queue))
	reject(p, p.get(p.queue+"-other"))
	p.awaitEnd()
}

func isRelayedTwice(p *probe) {
	p.tap.on(deletes, func() error { return errPlanned })
	p.commit(bourse.Message{RoutingKey: p.queue, ID: "id"})
	stop := p.run()
	d := p.get(p.queue)
	p.ok(stop())
	p.tap.off()
	p.changeStamps()
	p.observe(d)
	ack(p, d)
	p.relay()
	ack(p, p.call(p.queue))
}

// ways lists how a handler can publish a copy. Each acks d.
var ways = []func(p *probe, d *bourse.Delivery, m bourse.Message) error{
	func(p *probe, d *bourse.Delivery, m bourse.Message) error { return d.AckAndPublish(p.t.Context(), m) },
	afterAck(func(p *probe, m bourse.Message) error { return p.b.Publish(p.t.Context(), m) }),
	afterAck(func(p *probe, m bourse.Message) error { return p.b.PublishAsync(p.t.Context(), m).Wait(p.t.Context()) }),
	afterAck(func(p *probe, m bourse.Message) error { return p.b.PublishBatch(p.t.Context(), []bourse.Message{m}) }),
	afterAck(func(p *probe, m bourse.Message) error { return p.b.PublishAtomic(p.t.Context(), []bourse.Message{m}) }),
	afterAck(func(p *probe, m bourse.Message) error { return clientOf(p.t, p.b).Publish(p.t.Context(), m) }),
	afterAck(func(p *probe, m bourse.Message) error {
		_, err := p.b.Submit(p.t.Context(), m.RoutingKey, m)
		return err
	}),
}

func afterAck(publish func(*probe, bourse.Message) error) func(*probe, *bourse.Delivery, bourse.Message) error {
	return func(p *probe, d *bourse.Delivery, m bourse.Message) error {
		ack(p, d)
		return publish(p, m)
	}
}

// copies publishes the job again in each way, with all its headers.
func copies(change func(*probe, *bourse.Message)) func(*probe) {
	return func(p *probe) {
		sources[p.source](p)
		d := p.call(p.queue)
		original := p.copyOf(d)
		for _, publish := range ways {
			m := original
			change(p, &m)
			p.ok(publish(p, d, m))
			d = p.call(m.RoutingKey)
		}
	}
}

func toNewQueue(p *probe, m *bourse.Message) {
	m.RoutingKey = fmt.Sprint(p.queue, len(p.results))
	p.declare(p.queueForCopies(m.RoutingKey))
}

func (p *probe) queueForCopies(name string) bourse.Queue {
	return bourse.Queue{Name: name, Dedup: bourse.Dedup{UntilDone: p.source == "unique"}}
}

func copiesThroughTheOutbox(p *probe) {
	sources[p.source](p)
	d := p.call(p.queue)
	m := p.copyOf(d)
	for range 2 {
		ack(p, d)
		p.commit(m)
		p.relay()
		d = p.call(p.queue)
	}
}

func isScheduled(p *probe) {
	s := bourse.Schedule{Name: p.queue, Every: time.Hour, Message: bourse.Message{RoutingKey: p.queue}}
	p.declare(s)
	for range 2 {
		p.passAnHour()
		ack(p, p.call(p.queue))
	}
	_, err := p.b.RunSchedule(p.t.Context(), s.Name)
	p.ok(err)
	ack(p, p.call(p.queue))
}

func fansOut(p *probe) {
	sources[p.source](p)
	m := p.copyOf(p.call(p.queue))
	m.Exchange = p.queue
	p.declare(bourse.Exchange{Name: p.queue, Kind: bourse.Fanout})
	queues := []string{p.queue + "-left", p.queue + "-right"}
	for _, name := range queues {
		p.declare(p.queueForCopies(name), bourse.Binding{Exchange: p.queue, Queue: name})
	}
	p.ok(p.b.Publish(p.t.Context(), m))
	for _, name := range queues {
		p.call(name)
	}
}

// endsThreeTimes lets a flow fail twice and then succeed. OnEnd is retried once at each end.
func endsThreeTimes(p *probe) {
	p.startFlowWithOnEnd()
	for _, end := range []func(*probe, *bourse.Delivery){reject, reject, ack} {
		end(p, p.get(p.queue+"-other"))
		nack(p, p.call(p.queue))
		ack(p, p.call(p.queue))
		p.ok(flow.Retry(p.t.Context(), p.b, p.queue))
	}
}

func diesAtItsSecondEnd(p *probe) {
	p.startFlowWithOnEnd()
	reject(p, p.get(p.queue+"-other"))
	ack(p, p.call(p.queue))
	p.ok(flow.Retry(p.t.Context(), p.b, p.queue))
	ack(p, p.get(p.queue+"-other"))
	reject(p, p.get(p.queue)) // before it has come to its work
	p.awaitEnd()
}

// The moves of the broker.

func (w *world) dial()        { w.use(clientOf(w.t, w.b)) }
func (w *world) passAnHour()  { brokertest.Advance(w.t, w.b, w.clock, time.Hour) }
func (w *world) forgetFlows() { brokertest.Jump(w.t, w.b, w.clock, 2*flow.DefaultRetention) }

func (w *world) setClock() {
	w.clock.Set(w.clock.Now().Add(-time.Minute))
	w.passAnHour()
}

func (w *world) crash() {
	w.kill()
	w.open(w.fs, "data")
}

func (w *world) restoredDir() string {
	var archive bytes.Buffer
	w.ok(w.b.Backup(w.t.Context(), &archive))
	dir := filepath.Join(w.t.TempDir(), "restored")
	w.ok(bourse.Restore(dir, &archive))
	return dir
}

func (w *world) restore() { w.open(nil, w.restoredDir()) }

func (w *world) corruptAndRepair() {
	w.publishVictim()
	brokertest.Send(w.t, w.b, "victim", "behind the gap")
	w.repair()
}
