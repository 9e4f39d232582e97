package admin_test

// Goal: the overview names what is wrong and nothing else, stays small, and its rates are those of the broker's clock.

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

func TestOverviewProblems(t *testing.T) {
	to := func(queue string) bourse.DeadLetter { return bourse.DeadLetter{RoutingKey: queue} }
	f := newFixture(t, bourse.Queue{Name: "jobs", DeadLetter: to("dead")}, bourse.Queue{Name: "dead", MaxMessages: 2},
		bourse.Queue{Name: "wait", DeadLetter: to("busy")}, bourse.Queue{Name: "busy"}, bourse.Queue{Name: "fine"},
		bourse.Queue{Name: "alone"}, bourse.Queue{Name: "paused"})
	f.ok("GET /overview").has(t, `{"problems":[],"oldest":null,"queues":8,"cluster":null,"read_only":false}`)

	f.sendMany("jobs", 3, bourse.Message{})
	f.kill("jobs", 2, "no")
	d, err := f.b.Get(f.ctx, "jobs")
	require.NoError(t, err)
	require.NoError(t, d.Reject("finds no room"))
	f.clock.Advance(time.Minute)
	f.sendMany("alone", 1, bourse.Message{})
	f.clock.Advance(time.Second)
	for _, queue := range []string{"busy", "fine", "paused"} {
		f.sendMany(queue, 5, bourse.Message{})
	}
	busy := brokertest.Consume(t, f.b, "busy", 2)
	brokertest.Consume(t, f.b, "fine", 5)
	require.NoError(t, f.b.Pause(f.ctx, "paused"))
	require.NoError(t, f.b.Publish(f.ctx, bourse.Message{RoutingKey: "nowhere", Transient: true}))
	require.NoError(t, f.b.Declare(f.ctx, bourse.Schedule{Name: "s", Every: time.Second, Message: bourse.Message{RoutingKey: "dead"}}))
	f.clock.Advance(time.Second)

	o := f.ok("GET /overview")
	assert.Equal(t, "dead_letters dying queue_full schedule_waiting no_consumers at_prefetch paused unroutable",
		o.column("problems", "kind"))
	assert.Equal(t, "dead jobs dead <nil> alone busy paused <nil>", o.column("problems", "queue"))
	assert.Equal(t, "2 1 2 <nil> 1 3 5 1", o.column("problems", "count"))
	o.has(t, `{"dead_letters":2,"oldest":{"queue":"alone","age_ms":2000},"consumers":2,"messages.unacked":7,
		"problems.0.text":"Queue \"dead\" holds dead letters: 2 messages.","problems.3.severity":"error","problems.4.severity":"warning"}`)
	f.ok("GET /queues/busy").has(t, fmt.Sprintf(
		`{"consumers":[{"id":%q,"prefetch":2,"unacked":2,"priority":0,"at_prefetch":true,"standby":false}]}`, busy.ID()))
	f.ok("GET /queues/dead").has(t, `{"dead_letters_from":["jobs"],"queue.problems":["dead_letters","queue_full"]}`)
	f.ok("GET /queues/jobs/messages").has(t, `{"messages.0.state":"dying","messages.0.note":"finds no room"}`)
	f.ok("GET /queues/jobs/messages/3").has(t, `{"reason":"rejected"}`)
	for query, want := range map[string]string{
		"search=E&limit=3&offset=1": "bourse.parked dead fine", "order=desc&limit=2": "wait paused", "offset=99": "",
		"sort=ready&limit=3": "paused busy dead", "sort=ready&order=asc&limit=2": "bourse.parked fine",
		"sort=problems&limit=3": "dead jobs alone", "problem=at_prefetch": "busy",
	} {
		assert.Equal(t, want, f.ok("GET /queues?"+query).column("queues", "name"), query)
	}
}

func TestOverviewOfAFullDisk(t *testing.T) {
	fs := new(storage.MemFS)
	f := newFixtureWith(t, bourse.Options{Engine: brokertest.OnFS(t, fs)}, bourse.Queue{Name: "q"})
	fs.SetCapacity(2 << 20)
	brokertest.FillUp(t, f.b, 0)
	f.ok("GET /overview").has(t, `{"problems.0.kind":"disk_full"}`)
	f.fails("disk_full", "", "POST /queues/q/messages {}")
	fs.SetCapacity(1 << 40)
}

func TestOverviewOfFullMemory(t *testing.T) {
	f := newFixtureWith(t, bourse.Options{MemoryLimit: 8 << 20}, bourse.Queue{Name: "q", Transient: true})
	f.send("q", bourse.Message{Body: make([]byte, 8<<20)})
	answer := f.later("POST /queues/q/messages {}", func() bool { return inspect.Stats(t, f.b).Memory.Waiters == 1 })
	f.ok("GET /overview").has(t, `{"problems.0.kind":"memory_full","memory.full":true}`)
	f.clock.Advance(time.Minute)
	answer().has(t, `{"error.type":"memory_full"}`)
}

func TestOverviewOfManyQueues(t *testing.T) {
	n := testenv.Size(1000, bourse.MaxQueues)
	ds := []bourse.Declaration{bourse.Exchange{Name: "all", Kind: bourse.Fanout}}
	for i := range n {
		name := fmt.Sprintf("q%04d", i)
		ds = append(ds, bourse.Queue{Name: name}, bourse.Binding{Exchange: "all", Queue: name})
	}
	f := newFixture(t, ds...)
	f.ok(`POST /publish {"exchange":"all"}`)
	f.ok("POST /queues/q0777/messages {}")
	assert.Less(t, f.serve("GET /overview").Body.Len(), 4<<10)
	o := f.ok("GET /overview")
	o.has(t, fmt.Sprintf(`{"problem_counts":{"no_consumers":%d},"problems.0.queue":"q0777","problems.1.queue":"q0000"}`, n))
	assert.Len(t, o["problems"], 10)

	// Requests share their figures for a second, but see at once what a request has changed.
	ready := func() any { return f.ok("GET /queues?search=0777").at("queues.0.ready") }
	f.send("q0777", bourse.Message{})
	assert.Equal(t, 2.0, ready())
	f.clock.Advance(time.Second)
	assert.Equal(t, 3.0, ready())
	f.ok("POST /queues/q0777/purge")
	assert.Equal(t, 0.0, ready())
}

func TestHistoryOfADay(t *testing.T) {
	testenv.NotQuick(t)
	f := newFixture(t, bourse.Queue{Name: "q"})
	f.sendMany("q", 90, bourse.Message{})
	f.clock.Advance(30 * time.Second)
	f.ok("GET /queues/q?range=24h").has(t, `{"history.range":"24h","history.published":[3],"history.ready":[90]}`) // the open step
	f.ok("POST /queues/q/purge")
	f.clock.Advance(2 * time.Minute)
	f.ok("GET /queues/q?range=1h").has(t, `{"history.step_ms":60000,"history.published":[1.5,0,0],"history.ready":[90,0,0],
		"history.times":["2030-01-01T00:01:00Z","2030-01-01T00:02:00Z","2030-01-01T00:02:30Z"]}`)
	f.clock.Advance(15*time.Minute - 150*time.Second)
	f.sendMany("q", 1, bourse.Message{})
	f.clock.Advance(24*time.Hour - 15*time.Minute)
	for _, path := range []string{"/overview", "/queues/q"} {
		f.ok("GET "+path+"?range=24h").has(t, `{"history.published.0":0.1,"history.ready.0":90,"history.published.1":0.0011,
			"history.published.2":0,"history.ready.95":1,"history.ready.96":null}`)
		f.ok("GET "+path+"?range=1h").has(t, `{"history.published.0":0,"history.ready.0":1,"history.ready.59":1,"history.ready.60":null}`)
		f.fails("invalid", "range", "GET "+path+"?range=7d")
	}
	f.clock.Advance(30 * time.Minute)
	f.ok("GET /queues/q?range=24h").has(t, `{"history.published.0":0,"history.ready.0":1,"history.times.0":"2030-01-01T00:45:00Z"}`)
}

func TestHistory(t *testing.T) {
	const step = 5 * time.Second
	f := newFixture(t, bourse.Queue{Name: "q"})
	f.ok("GET /overview").has(t, `{"history.times":[]}`)
	f.sendMany("q", 50, bourse.Message{})
	f.clock.Advance(2 * step)
	f.kill("q", 10, "no")
	f.clock.Advance(step)
	f.ok("GET /queues/q").has(t, `{"history.published":[10,0,0],"history.dead":[0,0,2],"history.ready":[50,50,40],
		"history.times.2":"2030-01-01T00:00:15Z","queue.rates.delivered":2}`)
	f.ok("GET /overview").has(t, `{"history.published":[10,0,0],"history.ready":[50,50,50],"rates.dead":2}`)
	assert.Equal(t, "q", f.ok("GET /queues?sort=dead").at("queues.0.name"))

	f.clock.Advance(100 * step)
	o := f.ok("GET /queues/q")
	o.has(t, `{"history.ready.0":40,"history.ready.59":40,"history.ready.60":null,"queue.rates.dead":0}`)
	for range 70 {
		f.sendMany("q", 5, bourse.Message{})
		f.clock.Advance(step)
	}
	f.ok("GET /queues/q").has(t, `{"history.ready.0":95,"history.published.0":1,"history.ready.59":390}`)

	f.ok("DELETE /queues/q") // its totals begin anew
	f.ok("PUT /queues/q")
	f.sendMany("q", 15, bourse.Message{})
	f.clock.Advance(step)
	f.ok("GET /queues/q").has(t, `{"queue.rates":{"published":3,"delivered":0,"acked":0,"failed":0,"dead":0}}`)
}
