package admin_test

// Goal: every action on a job does what it says, or fails and names the call that would. Method: each action is tried on a job in each
// state, in Go and through HTTP, on several kinds of queue. Job, Jobs, the figures and the statistics must agree afterwards.

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/internal/test/ordertest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// jobCell is one job on a broker of its own.
type jobCell struct {
	*fixture
	queue, id string
	sharded   bool
	before    bourse.JobRecord
}

// jobQueueKinds lists the queues in which the job is tried. Dead letters go to the parking queue or to the queue "failed".
var jobQueueKinds = map[string]func(*bourse.Queue){
	"parked":     func(*bourse.Queue) {},
	"status":     func(q *bourse.Queue) { q.Status.Window = time.Hour },
	"own target": func(q *bourse.Queue) { q.DeadLetter.RoutingKey = "failed" },
	"shards": func(q *bourse.Queue) {
		q.Status.Window = time.Hour
		q.Shards = 2
	},
}

// jobStates puts a job into each state. Those beyond bourse.JobState differ in what an action can do.
var jobStates = map[string]struct {
	shown   bourse.JobState
	declare func(*bourse.Queue)
	enter   func(c *jobCell)
}{
	"waiting":   {shown: bourse.JobWaiting, enter: func(c *jobCell) { c.enqueue(0) }},
	"scheduled": {shown: bourse.JobScheduled, enter: func(c *jobCell) { c.enqueue(time.Minute) }},
	"running":   {shown: bourse.JobRunning, enter: func(c *jobCell) { c.start() }},
	"retrying":  {shown: bourse.JobRetrying, enter: func(c *jobCell) { require.NoError(c.t, c.start().NackAfter(time.Minute)) }},
	"done":      {shown: bourse.JobDone, enter: func(c *jobCell) { require.NoError(c.t, c.start().AckSync(c.ctx)) }},
	"dead":      {shown: bourse.JobDead, enter: (*jobCell).die},
	"cancelled": {shown: bourse.JobCancelled, enter: func(c *jobCell) {
		c.enqueue(0)
		require.NoError(c.t, c.b.Abort(c.ctx, c.queue, c.id))
	}},
	"replayed": {shown: bourse.JobWaiting, enter: func(c *jobCell) {
		c.die()
		_, err := c.b.Replay(c.ctx, c.await(bourse.JobDead).Queue, bourse.ReplayOptions{})
		require.NoError(c.t, err)
	}},
	"dropped": {
		shown: bourse.JobDead, declare: func(q *bourse.Queue) { q.DeadLetter = bourse.DeadLetter{Discard: true} }, enter: (*jobCell).die,
	},
	"dying": {shown: bourse.JobDead, declare: func(q *bourse.Queue) { q.DeadLetter.RoutingKey = "full" }, enter: func(c *jobCell) {
		require.NoError(c.t, c.start().Reject("no"))
	}},
	"sleeping": {shown: bourse.JobScheduled, enter: func(c *jobCell) { c.useOrder("sleeper") }},
	"awaiting": {shown: bourse.JobScheduled, enter: func(c *jobCell) { c.useOrder(ordertest.Awaiting) }},
}

func (c *jobCell) enqueue(delay time.Duration) {
	_, err := c.b.Enqueue(c.ctx, c.queue, bourse.Message{ID: c.id, Body: []byte("old"), Delay: delay})
	require.NoError(c.t, err)
}

func (c *jobCell) start() *bourse.Delivery {
	c.enqueue(0)
	d, err := c.b.Get(c.ctx, c.queue)
	require.NoError(c.t, err)
	return d
}

func (c *jobCell) die() {
	c.enqueue(0)
	c.kill(c.queue, 1, "no")
}

func (c *jobCell) useOrder(id string) {
	ordertest.Fill(c.t, c.b, 0)
	c.queue = "orders"
	c.id = id
}

// await returns the record of the job once it has a state. Settlements are applied in the background.
func (c *jobCell) await(state bourse.JobState) (job bourse.JobRecord) {
	testenv.Until(c.t, func() bool {
		var err error
		job, err = c.b.Job(c.ctx, c.queue, c.id)
		return err == nil && job.State == state
	}, "a job that is "+string(state))
	return job
}

// refusal is an error that an action must give: its type in the HTTP API, and the call or the cause that its text must name.
type refusal struct{ kind, names string }

var (
	needsReplay  = refusal{"precondition", "replay"}
	goneToReplay = refusal{"not_found", "replay"}
	needsEnqueue = refusal{"not_found", "enqueue"}
	needsAbort   = refusal{"not_waiting", "abort"}
	needsArrival = refusal{"not_waiting", "replay"}
)

// jobAction is one action with its oracle. It must succeed in each state for which refuses has no entry.
type jobAction struct {
	call    func(c *jobCell) error // nil if only the HTTP API has the action
	request func(c *jobCell) string
	refuses map[string]refusal
	// check judges the record after a success. It is empty if the job is gone.
	check func(c *jobCell, state string, after bourse.JobRecord)
}

func (c *jobCell) byID() string { return "/queues/" + c.queue + "/jobs/" + url.PathEscape(c.id) }

func (c *jobCell) byRef() string {
	queue := c.before.Queue
	if c.before.Finished && c.sharded { // Its token is only a number, which needs the name of a shard.
		queue = bourse.ShardName(queue, 0)
	}
	return "/queues/" + queue + "/messages/" + c.before.Token()
}

func (c *jobCell) inTwoHours() time.Time { return c.clock.Now().Add(2 * time.Hour) }

const twoHoursJSON = ` {"delay_ms": 7200000}`

// unlessFinished adds the refusals for the jobs that only the history has.
func unlessFinished(refuses map[string]refusal) map[string]refusal {
	for _, state := range []string{"done", "cancelled", "dropped"} {
		refuses[state] = needsEnqueue
	}
	return refuses
}

// unlessWaiting also adds those for the jobs that are neither ready nor delayed.
func unlessWaiting(refuses map[string]refusal) map[string]refusal {
	refuses["running"] = needsAbort
	refuses["dying"] = needsArrival
	return unlessFinished(refuses)
}

func isRemoved(c *jobCell, state string, after bourse.JobRecord) {
	switch {
	case state == "dying":
		require.Equal(c.t, bourse.JobDead, after.State)
	case state == "dead" && after.ID == "": // The dead-letter queue keeps no history.
		return
	case c.queue == "orders":
		require.Empty(c.t, after.ID, "that queue keeps no history")
		return
	default:
		require.Equal(c.t, bourse.JobCancelled, after.State)
	}
	require.True(c.t, after.Finished)
}

// runsNow checks that a worker gets the job, with this body.
func (c *jobCell) runsNow(id string, body []byte) {
	for {
		d, err := c.b.Get(c.ctx, c.queue)
		require.NoError(c.t, err)
		if d.ID == id || id == "" {
			require.Equal(c.t, body, d.Body)
			return
		}
	}
}

func isPromoted(c *jobCell, _ string, after bourse.JobRecord) {
	require.Equal(c.t, bourse.JobWaiting, after.State)
	c.runsNow(c.id, c.before.Body)
}

func isRescheduled(c *jobCell, state string, after bourse.JobRecord) {
	want := bourse.JobScheduled
	if state == "retrying" {
		want = bourse.JobRetrying
	}
	require.Equal(c.t, want, after.State)
	require.WithinDuration(c.t, c.inTwoHours(), after.Due, time.Millisecond)
}

var (
	waitsForSignal = refusal{"precondition", "signal"}
	isSuspended    = refusal{"precondition", "promote or signal"}
)

var jobActions = map[string]jobAction{
	"Abort": {
		call:    func(c *jobCell) error { return c.b.Abort(c.ctx, c.queue, c.id) },
		request: func(c *jobCell) string { return "POST " + c.byID() + "/abort" },
		refuses: map[string]refusal{"done": {kind: "not_found"}, "cancelled": {kind: "not_found"}, "dropped": {kind: "not_found"}},
		check:   isRemoved,
	},
	"AbortMessage": {
		call:    func(c *jobCell) error { return c.b.AbortMessage(c.ctx, c.before.Locator) },
		request: func(c *jobCell) string { return "POST " + c.byRef() + "/abort" },
		refuses: unlessFinished(map[string]refusal{}),
		check:   isRemoved,
	},
	"Cancel": {
		call:    func(c *jobCell) error { return c.b.Cancel(c.ctx, c.before.Locator) },
		request: func(c *jobCell) string { return "DELETE " + c.byRef() },
		refuses: unlessFinished(map[string]refusal{}),
		check:   isRemoved,
	},
	"Promote": {
		call:    func(c *jobCell) error { return c.b.Promote(c.ctx, c.before.Locator) },
		request: func(c *jobCell) string { return "POST " + c.byRef() + "/promote" },
		refuses: unlessWaiting(map[string]refusal{"dead": needsReplay, "awaiting": waitsForSignal}),
		check:   isPromoted,
	},
	"promote by ID": {
		request: func(c *jobCell) string { return "POST " + c.byID() + "/promote" },
		refuses: unlessWaiting(map[string]refusal{"dead": goneToReplay, "awaiting": waitsForSignal}),
		check:   isPromoted,
	},
	"Reschedule": {
		call:    func(c *jobCell) error { return c.b.Reschedule(c.ctx, c.queue, c.id, c.inTwoHours()) },
		request: func(c *jobCell) string { return "POST " + c.byID() + "/reschedule" + twoHoursJSON },
		refuses: unlessWaiting(map[string]refusal{"dead": goneToReplay, "sleeping": isSuspended, "awaiting": isSuspended}),
		check:   isRescheduled,
	},
	"Reschedule where it is": {
		call:    func(c *jobCell) error { return c.b.Reschedule(c.ctx, c.before.Queue, c.id, c.inTwoHours()) },
		request: func(c *jobCell) string { return "POST " + c.byRef() + "/reschedule" + twoHoursJSON },
		refuses: unlessWaiting(map[string]refusal{"dead": needsReplay, "sleeping": isSuspended, "awaiting": isSuspended}),
		check:   isRescheduled,
	},
	"SetPriority": {
		call:    func(c *jobCell) error { return c.b.SetPriority(c.ctx, c.before.Locator, 2) },
		request: func(c *jobCell) string { return "PATCH " + c.byRef() + ` {"priority": 2}` },
		refuses: unlessWaiting(map[string]refusal{"dead": needsReplay}),
		check: func(c *jobCell, _ string, after bourse.JobRecord) {
			m, err := c.b.Peek(c.ctx, after.Locator)
			require.NoError(c.t, err)
			require.Equal(c.t, c.before.State, after.State)
			if c.queue != "orders" { // That queue has one level.
				require.Equal(c.t, 2, m.Level)
			}
		},
	},
	"Edit": {
		call: func(c *jobCell) error {
			return c.b.Edit(c.ctx, c.before.Locator, func(m *bourse.Message) error {
				m.Body = []byte("new")
				return nil
			})
		},
		request: func(c *jobCell) string { return "PATCH " + c.byRef() + ` {"body": "new"}` },
		refuses: unlessWaiting(map[string]refusal{}),
		check: func(c *jobCell, state string, after bourse.JobRecord) {
			require.Equal(c.t, []any{c.before.State, c.before.Due, c.before.Attempts}, []any{after.State, after.Due, after.Attempts})
			require.Equal(c.t, "new", string(after.Body))
			if state == "dead" {
				require.NoError(c.t, c.replay())
				c.runsNow(c.id, after.Body)
			}
		},
	},
	"Replay": {
		call:    (*jobCell).replay,
		request: func(c *jobCell) string { return "POST " + c.byRef() + "/replay" },
		refuses: unlessFinished(map[string]refusal{
			"waiting": {kind: "not_dead"}, "scheduled": {kind: "not_dead"}, "retrying": {kind: "not_dead"}, "sleeping": {kind: "not_dead"},
			"awaiting": {kind: "not_dead"}, "running": {kind: "not_waiting"}, "dying": {kind: "not_waiting"},
		}),
		check: isPromoted,
	},
	"enqueue again": {
		request: func(c *jobCell) string {
			return "POST /job-records/" + url.PathEscape(c.id) + "/enqueue?queue=" + c.queue
		},
		refuses: map[string]refusal{
			"waiting": {"precondition", "it runs"}, "replayed": {"precondition", "it runs"}, "running": {"precondition", "it runs"},
			"scheduled": {"precondition", "promote"}, "retrying": {"precondition", "promote"}, "sleeping": {"precondition", "promote"},
			"awaiting": {"precondition", "promote"}, "dead": needsReplay, "dying": needsReplay,
		},
		check: func(c *jobCell, _ string, after bourse.JobRecord) {
			require.Equal(c.t, c.before, after)
			c.runsNow("", c.before.Body)
		},
	},
	"EraseJob": {
		call:    func(c *jobCell) error { return c.b.EraseJob(c.ctx, c.queue, c.id) },
		request: func(c *jobCell) string { return "DELETE /job-records/" + url.PathEscape(c.id) + "?queue=" + c.queue },
		check: func(c *jobCell, _ string, after bourse.JobRecord) {
			if c.before.Finished {
				require.Empty(c.t, after.ID)
				return
			}
			require.Equal(c.t, c.before.State, after.State)
			for _, a := range after.Attempts {
				require.Equal(c.t, "running", a.Outcome)
			}
		},
	},
}

// errSkipped stands for Replayed.Skipped, with which Replay says that a message is no dead letter that it could move.
var errSkipped = errors.New("skipped")

func (c *jobCell) replay() error {
	done, err := c.b.Replay(c.ctx, c.before.Queue, bourse.ReplayOptions{Only: c.before.Locator})
	if err == nil && done.Moved == 0 {
		require.Equal(c.t, bourse.Replayed{Skipped: 1}, done)
		return errSkipped
	}
	return err
}

// perform returns the refusal of an action with its whole text, or the zero value.
func (c *jobCell) perform(a jobAction, throughHTTP bool, want refusal) refusal {
	if throughHTTP {
		w := c.serve(a.request(c))
		if w.Code < 300 {
			return refusal{}
		}
		o := c.decoded(w)
		return refusal{o.text("error.type"), o.text("error.message")}
	}
	switch err := a.call(c); {
	case err == nil:
		return refusal{}
	case errors.Is(err, errSkipped) && (want.kind == "not_dead" || want.kind == "not_waiting"):
		return want
	default:
		return refusal{apierror.From(err).Type, err.Error()}
	}
}

// record returns what Job says, after checking that all other views agree.
func (c *jobCell) record() bourse.JobRecord {
	job, err := c.b.Job(c.ctx, c.queue, c.id)
	if !errors.Is(err, bourse.ErrNotFound) {
		require.NoError(c.t, err)
	}
	page, err := c.b.Jobs(c.ctx, bourse.JobQuery{})
	require.NoError(c.t, err)
	var withID []bourse.JobRecord
	listed, inQueues := map[string]int{}, map[string]int{}
	for _, j := range page.Jobs {
		listed[string(j.State)]++
		if !j.Finished {
			inQueues[j.Queue]++
		}
		if j.ID == c.id {
			withID = append(withID, j)
		}
	}
	if job.ID == "" {
		require.Empty(c.t, withID)
	} else {
		require.Equal(c.t, []bourse.JobRecord{job}, withID)
	}
	counted := map[string]int{}
	for _, figure := range c.ok("GET /job-records?count=true").at("figures").([]any) {
		figure := object(figure.(map[string]any))
		counted[figure.text("state")] += int(figure.at("jobs").(float64))
	}
	require.Equal(c.t, listed, counted)
	for _, queue := range []string{c.queue, "failed", bourse.ParkingQueue} {
		s := c.stats(queue)
		require.Equal(c.t, inQueues[queue], s.Ready+s.Delayed+s.Unacked+s.Dying, queue)
	}
	return job
}

func TestEveryActionOnAJobInEveryState(t *testing.T) {
	for state := range jobStates {
		for kind := range jobQueueKinds {
			if durable := state == "sleeping" || state == "awaiting"; durable && kind != "status" { // Those jobs bring their own queue.
				continue
			}
			for name, a := range jobActions {
				if name == "promote by ID" && kind != "status" && kind != "shards" { // It needs Queue.Status.
					continue
				}
				t.Run(fmt.Sprintf("%s/%s/%s/HTTP", name, state, kind), func(t *testing.T) {
					testenv.SkipUnlessSampled(t, 6)
					tryJobAction(t, a, state, kind, true)
				})
				if a.call != nil {
					t.Run(fmt.Sprintf("%s/%s/%s/Go", name, state, kind), func(t *testing.T) {
						testenv.SkipUnlessSampled(t, 6)
						tryJobAction(t, a, state, kind, false)
					})
				}
			}
		}
	}
}

func tryJobAction(t *testing.T, a jobAction, state, kind string, throughHTTP bool) {
	q, in := bourse.JobQueue("mail"), jobStates[state]
	q.Priorities = 3
	jobQueueKinds[kind](&q)
	if in.declare != nil {
		in.declare(&q)
	}
	f := newFixture(t, q, bourse.JobQueue("failed"), bourse.Queue{Name: "full", MaxMessages: 1})
	c := &jobCell{fixture: f, queue: q.Name, id: "job", sharded: q.Shards > 0}
	c.send("full", bourse.Message{})
	in.enter(c)
	c.before = c.await(in.shown)

	want := a.refuses[state]
	got := c.perform(a, throughHTTP, want)
	require.Equal(t, want.kind, got.kind, got.names)
	require.Contains(t, strings.ToLower(got.names), want.names)
	after := c.record()
	if want.kind != "" {
		require.Equal(t, c.before, after, "a refused action has changed the job")
		return
	}
	a.check(c, state, after)
	if after.State == bourse.JobCancelled {
		c.ok(jobActions["enqueue again"].request(c))
		c.runsNow("", c.before.Body)
	}
}
