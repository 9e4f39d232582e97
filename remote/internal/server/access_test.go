package server

// Goal: every request of the protocol needs exactly the permissions that the manual names, and a new request cannot be added without
// saying which. Method: a client that writes frames by hand makes each request with everything but one needed permission, and then with
// nothing but the needed ones.

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/remote/internal/protocol"
	"github.com/boursemq/bourse/storage"
)

// guardedClient is a rawClient whose server has an Authorize hook. It records the answers.
type guardedClient struct {
	*rawClient
	allow    atomic.Pointer[func(Access) bool]
	answers  sync.Map // by request id
	lastID   uint64
	released atomic.Int64 // schedules
}

type releaseCounter struct {
	backend.Backend
	count *atomic.Int64
}

func (r releaseCounter) ReleaseSchedules(names []string) { r.count.Add(int64(len(names))) }

func stepsIn(flow string, queues ...string) backend.FlowAddition {
	a := backend.FlowAddition{FlowAddition: model.FlowAddition{Flow: flow, FlowSettings: model.FlowSettings{Retention: time.Hour}}}
	for _, queue := range queues {
		a.Steps = append(a.Steps, model.NewStep{Name: queue})
		a.Messages = append(a.Messages, model.Message{RoutingKey: queue})
	}
	return a
}

// withGuardedClient has the queues q, r and s, and the exchanges x and y. The flow "f" has a step in r and one in s, "open" has one in s,
// and the only queue of "queueless" was deleted. The parking queue has a dead letter from q.
func withGuardedClient(t *testing.T, f func(c *guardedClient)) {
	withClientOfFeatures(t, protocol.ClientFeatures(), f)
}

func withClientOfFeatures(t *testing.T, announced []string, f func(c *guardedClient)) {
	synctest.Test(t, func(t *testing.T) {
		c := &guardedClient{rawClient: &rawClient{T: t, end: make(chan protocol.End, 1)}}
		var err error
		c.b, err = bourse.NewBroker(t.Context(), bourse.Options{Engine: smallEngine(t, new(storage.MemFS))})
		require.NoError(t, err)
		defer func() { require.NoError(t, c.b.Close()) }()
		q := bourse.Queue{Name: "q", Status: bourse.StatusMemory{Window: time.Hour, List: true}}
		require.NoError(t, c.b.Declare(t.Context(), q, bourse.Queue{Name: "r"}, bourse.Queue{Name: "s"}, bourse.Queue{Name: "gone"},
			bourse.Queue{Name: "routed", DeadLetter: bourse.DeadLetter{Exchange: "x"}},
			bourse.Exchange{Name: "x"}, bourse.Exchange{Name: "y"}))
		brokertest.Send(t, c.b, "q", "dead", "a", "b")
		d, err := c.b.Get(t.Context(), "q")
		require.NoError(t, err)
		require.NoError(t, d.Reject(""))
		parts := backend.PartsOf(c.b)
		for _, a := range []backend.FlowAddition{stepsIn("f", "r", "s"), stepsIn("open", "s"), stepsIn("queueless", "gone")} {
			require.NoError(t, parts.Backend.AddSteps(t.Context(), a))
		}
		require.NoError(t, c.b.Delete(t.Context(), bourse.Queue{Name: "gone"}))
		require.NoError(t, parts.Backend.CancelFlow(t.Context(), "queueless")) // or it would take steps for other queues
		parts.Backend = releaseCounter{parts.Backend, &c.released}
		c.allowAllBut()
		c.srv, err = New(parts, Config{Lease: time.Minute, MaxClients: 2, Authorize: func(a Access) bool { return (*c.allow.Load())(a) }})
		require.NoError(t, err)
		require.NoError(t, c.greet(protocol.Hello{Version: protocol.Version, Features: announced}).Refusal)
		go c.readAnswers() // ends with the connection
		f(c)
	})
}

func (c *guardedClient) allowAllBut(denied ...Access) {
	c.allow.Store(new(func(a Access) bool { return !slices.Contains(denied, a) }))
}

func (c *guardedClient) allowOnly(granted ...Access) {
	c.allow.Store(new(func(a Access) bool { return a.Action == Connect || slices.Contains(granted, a) }))
}

func (c *guardedClient) readAnswers() {
	c.readFrames(func(kind byte, body []byte) {
		if kind == protocol.FrameAnswer {
			r := wire.NewReader(slices.Clone(body))
			c.answers.Store(r.Uvarint(), r.Rest())
		}
	})
}

// answerOf returns zero values for a request that is still waiting, or a publish that was confirmed.
func answerOf[R any](c *guardedClient, id uint64) (result R, _ error) {
	answer, ok := c.answers.Load(id)
	if !ok {
		return result, nil
	}
	r := wire.NewReader(answer.([]byte))
	outcome, err := codec.Read[error](&r)
	require.NoError(c, err)
	if outcome == nil {
		result, err = codec.Read[R](&r)
		require.NoError(c, err)
	}
	return result, outcome
}

func ask[A, R any](c *guardedClient, call protocol.Call[A, R], args A) (R, error) {
	c.lastID++
	c.send(protocol.FrameCall, callOf(c.lastID, call, args))
	return answerOf[R](c, c.lastID)
}

// permissionCase is one use of a request. Without needs, every client that may connect may make it.
type permissionCase struct {
	request    string
	needs      []Access
	ofConsumer bool // it names the consumer 1, which needs Consume on q for as long as it lives
	refused    func(c *guardedClient) bool
}

func needs[A, R any](call protocol.Call[A, R], args A, all ...Access) permissionCase {
	return hides(call, args, func(*guardedClient, R) bool { return false }, all...)
}

// hides is like needs, for a call that succeeds without the permissions but leaves something out of its result.
func hides[A, R any](call protocol.Call[A, R], args A, hidden func(*guardedClient, R) bool, all ...Access) permissionCase {
	return permissionCase{request: call.Name, needs: all, refused: func(c *guardedClient) bool {
		result, err := ask(c, call, args)
		require.NotErrorIs(c, err, bourse.ErrInvalid, "the arguments of %s must be valid", call.Name)
		return errors.Is(err, protocol.ErrDenied) || err == nil && hidden(c, result)
	}}
}

func ofConsumer[A, R any](call protocol.Call[A, R], args A) permissionCase {
	return permissionCase{request: call.Name, ofConsumer: true, refused: func(c *guardedClient) bool {
		_, err := ask(c, call, args)
		return errors.Is(err, backend.ErrStaleDelivery)
	}}
}

func publishes(m model.Message, all ...Access) permissionCase {
	return permissionCase{request: "a publish", needs: all, refused: func(c *guardedClient) bool {
		c.lastID++
		c.send(protocol.FramePublish, publishOf(c.lastID, m))
		_, err := answerOf[protocol.None](c, c.lastID)
		return errors.Is(err, protocol.ErrDenied)
	}}
}

func permissionCases() []permissionCase {
	queue := func(a Action, name string) Access { return Access{Action: a, Queue: name} }
	exchange := func(a Action, name string) Access { return Access{Action: a, Exchange: name} }
	declared := func(d model.Declaration) protocol.Declarations {
		return protocol.Declarations{All: []model.Declaration{d}}
	}
	reconciled := func(d model.Declaration) protocol.Reconciling {
		return protocol.Reconciling{All: []model.Declaration{d}}
	}
	deleted := func(d model.Declaration) protocol.Deleting { return protocol.Deleting{All: []model.Declaration{d}} }
	deadLetters := func(name string, to model.DeadLetter) model.Settings {
		return model.Settings{Name: name, DeadLetter: to}
	}
	listed := func(id string) func(*guardedClient, backend.FlowsPage) bool {
		return func(_ *guardedClient, page backend.FlowsPage) bool {
			return !slices.ContainsFunc(page.Flows, func(f backend.FlowReport) bool { return f.Flow.ID == id })
		}
	}
	var (
		publish, consume, configure = queue(Publish, "q"), queue(Consume, "q"), queue(Configure, "q")
		administer, schedule        = Access{Action: Administer}, Access{Action: Configure, Schedule: "tick"}

		q, none, one = protocol.Queue{Queue: "q"}, protocol.None{}, protocol.Consumer{Consumer: 1}
		at           = backend.Locator{Queue: "q", Position: model.Position{Seq: 3, State: model.StateReady}}
		dead         = backend.Locator{Queue: bourse.ParkingQueue, Position: model.Position{Seq: 1, State: model.StateReady}}
		toQ, toR     = model.Message{RoutingKey: "q"}, model.Message{RoutingKey: "r"}
		first        = model.MessageID{Stamp: &model.Stamp{Sender: 2, Seq: 1}}
		tick         = model.Schedule{Name: "tick", Every: time.Hour, Message: toQ}
		binding      = route.Binding{Exchange: "x", Queue: "q"}
		toX          = model.DeadLetter{Exchange: "x"}
		settling     = protocol.Settling{Consumer: 1, Settlement: backend.Settlement{Ticket: held, Pause: time.Second}}
		progressing  = protocol.Progressing{Consumer: 1, Ticket: held}
		acked        = protocol.AckedTransaction{Consumer: 1, Ack: backend.AtomicAck{Ticket: held}, Messages: []model.Message{toR}}
		attaching    = protocol.Attaching{Consumer: 2, Queue: "q", Options: backend.AttachOptions{Prefetch: 1}}
	)
	child, closing := stepsIn("f", "q"), stepsIn("open")
	child.Parent = "r"
	closing.Close = true
	ackAndPublish := needs(protocol.AckAndPublish, acked, queue(Publish, "r"))
	return []permissionCase{
		publishes(toQ, publish),
		publishes(model.Message{Exchange: "x"}, exchange(Publish, "x")),
		publishes(model.Message{RoutingKey: "q", MoreKeys: []string{"r"}}, publish, queue(Publish, "r")),
		needs(protocol.PublishAtomic, protocol.Transaction{Messages: []model.Message{toQ, toR}, First: first},
			publish, queue(Publish, "r")),

		needs(protocol.Backup, protocol.BackupPiece{Backup: 1, First: true, Abort: true}, administer, consume, queue(Consume, "r"),
			queue(Consume, "s"), queue(Consume, "routed"), queue(Consume, bourse.ParkingQueue)),
		needs(protocol.Browse, backend.BrowseRequest{Queue: "q"}, consume),
		needs(protocol.Peek, at, consume),
		needs(protocol.Mark, q, consume),
		needs(protocol.ConfiguredGroups, protocol.GroupPage{Queue: "q", N: 1}, consume),
		needs(protocol.LargestGroups, protocol.Largest{Queue: "q", N: 1}, consume),
		needs(protocol.Arrivals, protocol.Following{Queue: "q"}, consume),
		needs(protocol.Finished, backend.FinishedRequest{Queue: "q", Before: model.ListEnd, Limit: 1}, consume),
		needs(protocol.SearchJobs, backend.JobSearch{Queue: "q", Limit: 1, Scan: 1}, consume),
		needs(protocol.EraseHistory, backend.Erasure{Queue: "q"}, consume),
		needs(protocol.NeedLargeValues, protocol.None{}),
		needs(protocol.NeedSafeDefaults, protocol.None{}),
		needs(protocol.KeepOrigin, protocol.None{}),
		needs(protocol.Uploads, protocol.None{}),
		needs(protocol.Change, protocol.Changing{Locator: at, Change: backend.Change{What: model.ChangeCancel}}, consume),
		needs(protocol.Reschedule, protocol.Changing{
			Locator: at, Change: backend.Change{What: model.ChangeReschedule, Due: time.Unix(1, 0)},
		}, consume),
		needs(protocol.Replace, protocol.Replacing{Locator: at}, consume, publish),
		hides(protocol.Replay, protocol.Replaying{Moves: []backend.Locator{dead}}, func(_ *guardedClient, r []backend.ReplayOutcome) bool {
			return !r[0].Moved
		}, queue(Consume, bourse.ParkingQueue), consume, publish),
		needs(protocol.Attach, attaching, consume),
		needs(protocol.AttachExtending, protocol.Attaching{Consumer: 20, Queue: "q", Options: attaching.Options}, consume),
		needs(protocol.Get, protocol.Getting{Consumer: 3, Queue: "q"}, consume),
		needs(protocol.Purge, q, consume),
		ackAndPublish,

		needs(protocol.AddSteps, stepsIn("new", "q"), publish),
		needs(protocol.AddSteps, stepsIn("f", "q"), publish, queue(Publish, "r"), queue(Publish, "s")), // for a worker of q
		needs(protocol.AddSteps, child, publish, queue(Consume, "r")),
		needs(protocol.AddSteps, closing, queue(Publish, "s")),
		needs(protocol.AddSteps, stepsIn("queueless", "q"), publish, administer),
		needs(protocol.OfferSteps, backend.StepOffer{Addition: stepsIn("offered", "q")}, publish),
		needs(protocol.AwaitStepRoom, backend.StepWait{Flow: "queueless", Queue: "q"}, publish, administer),
		needs(protocol.Flow, backend.FlowQuery{ID: "queueless"}, administer),
		needs(protocol.WaitFlow, backend.FlowQuery{ID: "queueless"}, administer),
		needs(protocol.CancelFlow, backend.FlowQuery{ID: "queueless"}, administer),
		needs(protocol.RetryFlow, backend.FlowQuery{ID: "queueless"}, administer),
		needs(protocol.SkipStep, backend.FlowStep{Flow: "queueless", Step: "a"}, administer),
		hides(protocol.ListFlows, backend.FlowsQuery{}, listed("queueless"), administer),

		needs(protocol.Signal, backend.JobSignal{Queue: "q", ID: "id", Name: "go", Value: []byte("1")},
			Access{Action: Publish, Queue: "q"}),
		needs(protocol.Pause, protocol.Pausing{Queue: "q"}, configure),
		needs(protocol.ControlGroup, protocol.Controlling{Queue: "q", Change: model.GroupChange{Group: "g", Action: model.GroupResume}},
			configure),
		needs(protocol.Declare, declared(deadLetters("new", toX)), queue(Configure, "new"), exchange(Publish, "x")),
		needs(protocol.Declare, declared(deadLetters("any", model.DeadLetter{DefaultExchange: true})),
			queue(Configure, "any"), queue(Consume, "any"), administer),
		needs(protocol.Declare, declared(route.Exchange{Name: "new", Alternate: "x"}), exchange(Configure, "new"), exchange(Publish, "x")),
		needs(protocol.Declare, declared(binding), exchange(Consume, "x"), publish),
		needs(protocol.Declare, declared(route.Binding{Exchange: "x", Destination: "y"}), exchange(Consume, "x"), exchange(Publish, "y")),
		needs(protocol.Declare, declared(tick), schedule, publish),
		needs(protocol.Update, declared(tick), schedule, publish),
		needs(protocol.Update, declared(model.Settings{Name: "routed", DeadLetter: toX, MaxRetries: 2}),
			queue(Configure, "routed"), exchange(Publish, "x")),
		needs(protocol.Update, declared(deadLetters("r", toX)), queue(Configure, "r"), queue(Consume, "r"), exchange(Publish, "x")),
		needs(protocol.Update, declared(model.Settings{Name: "routed"}), queue(Configure, "routed"), queue(Consume, "routed")),
		needs(protocol.Reconcile, reconciled(deadLetters("s", model.DeadLetter{Discard: true})),
			queue(Configure, "s"), queue(Consume, "s")),
		needs(protocol.Reconcile, reconciled(deadLetters("newer", toX)), queue(Configure, "newer"), exchange(Publish, "x")),
		needs(protocol.Reconcile, reconciled(route.Exchange{Name: "y"}), exchange(Configure, "y")),
		needs(protocol.Reconcile, reconciled(route.Exchange{Name: "y", Alternate: "new"}),
			exchange(Configure, "y"), exchange(Consume, "y"), exchange(Publish, "new")),
		needs(protocol.Reconcile, protocol.Reconciling{Options: backend.ReconcileOptions{Prune: true}}, administer),
		needs(protocol.Reconcile, protocol.Reconciling{Options: backend.ReconcileOptions{Version: 1}}, administer),
		needs(protocol.ControlSchedule, model.ScheduleChange{Name: "tick", Action: model.ScheduleResume},
			Access{Action: Configure, Schedule: "tick"}),
		hides(protocol.ReleaseSchedules, protocol.Schedules{Schedules: []string{"tick"}}, func(c *guardedClient, _ protocol.None) bool {
			return c.released.Swap(0) == 0
		}, schedule),
		needs(protocol.Delete, deleted(binding), exchange(Consume, "x"), publish),
		needs(protocol.Delete, deleted(model.Schedule{Name: "tick"}), schedule),
		needs(protocol.Delete, deleted(route.Exchange{Name: "y"}), exchange(Configure, "y")),
		needs(protocol.Delete, deleted(model.Settings{Name: "routed"}), queue(Configure, "routed")),

		needs(protocol.Compact, none, administer),
		needs(protocol.Disconnect, protocol.Client{ID: "other"}, administer),
		administers(protocol.CancelRemoval, protocol.Node{Node: 1}),
		administers(protocol.RemoveNode, protocol.Node{Node: 1}),
		administers(protocol.SetVoters, protocol.Voters{Voters: 3}),
		administers(protocol.Rebalance, protocol.Placing{Replicas: 3}),
		administers(protocol.PauseMoves, protocol.Placing{}),
		administers(protocol.PlanRevival, protocol.Reviving{Queue: "q"}),
		administers(protocol.Revive, protocol.Reviving{Queue: "q"}),
		hides(protocol.Stats, none, func(_ *guardedClient, s backend.Stats) bool { return len(s.Clients) == 0 }, administer),

		// These reveal only declarations and statistics.
		needs(protocol.Check, declared(binding)),
		needs(protocol.Topology, protocol.TopologyQuery{}),
		needs(protocol.Resolve, protocol.Resolving{Queue: "q"}),
		needs(protocol.FindInbox, protocol.Queue{Queue: "missing"}),
		needs(protocol.QueueStats, q),
		needs(protocol.CurrentStats, q),
		needs(protocol.Activity, protocol.Queues{Queues: []string{"q"}}),
		needs(protocol.Consumers, q),
		needs(protocol.Locate, q),
		needs(protocol.AwaitRoom, none),
		needs(protocol.ReportProblems, protocol.Problems{Problems: []model.JobProblem{{Reason: model.ProblemJobsFailing, Queue: "q"}}},
			Access{Action: Consume, Queue: "q"}),
		needs(protocol.AwaitQueue, protocol.Awaiting{Queue: "q"}, Access{Action: Consume, Queue: "q"}),

		ofConsumer(protocol.Seen, protocol.Seeing{Consumer: 1}),
		ofConsumer(protocol.SaveProgress, progressing),
		ofConsumer(protocol.Progress, progressing),
		ofConsumer(protocol.OpenJournal, protocol.Recording{Consumer: 1, Ticket: held}),
		ofConsumer(protocol.JournalValue, protocol.Fetching{Consumer: 1, Ticket: held}),
		ofConsumer(protocol.Record, protocol.Recording{Consumer: 1, Ticket: held, Write: model.JournalWrite{
			Kind: model.EntryStep, Name: "step", Value: "1",
		}}),
		ofConsumer(protocol.Extend, settling),
		ofConsumer(protocol.Settle, settling),
		ofConsumer(protocol.AckAndPublish, acked),
		ofConsumer(protocol.StandAside, protocol.StandingAside{Consumer: 1}),
		ofConsumer(protocol.Resize, protocol.Resizing{Consumer: 1, Prefetch: 1}),
		ofConsumer(protocol.Peers, one),
		ofConsumer(protocol.CatchUp, one),
		ofConsumer(protocol.Probe, protocol.Probing{Consumer: 1}),
		ofConsumer(protocol.AwaitSteps, one),
		needs(protocol.Claim, protocol.Claiming{Consumer: 21, Claim: backend.Claim{Queue: "q", Options: attaching.Options}}, consume),
		ofConsumer(protocol.Stop, one),
		ofConsumer(protocol.Cancel, one),
		ofConsumer(protocol.WatchDrain, one),
		ofConsumer(protocol.Close, protocol.Closing{Consumer: 1}),
	}
}

// administers is for the calls that a single process refuses as invalid.
func administers[A, R any](call protocol.Call[A, R], args A) permissionCase {
	return permissionCase{request: call.Name, needs: []Access{{Action: Administer}}, refused: func(c *guardedClient) bool {
		_, err := ask(c, call, args)
		return errors.Is(err, protocol.ErrDenied)
	}}
}

// eitherCases returns the cases that need either Publish or Consume. Their needs list the queues.
func eitherCases() []permissionCase {
	hidden := func(_ *guardedClient, page backend.FlowsPage) bool {
		return !slices.ContainsFunc(page.Flows, func(f backend.FlowReport) bool { return f.Flow.ID == "open" })
	}
	return []permissionCase{
		needs(protocol.Track, protocol.Tracking{Queue: "q", ID: "id"}, Access{Queue: "q"}),
		needs(protocol.GroupStats, protocol.Group{Queue: "q", Group: "g"}, Access{Queue: "q"}),
		needs(protocol.Watch, protocol.Watching{Queue: "q", ID: "id"}, Access{Queue: "q"}),
		needs(protocol.Flow, backend.FlowQuery{ID: "open"}, Access{Queue: "s"}),
		needs(protocol.WaitFlow, backend.FlowQuery{ID: "open"}, Access{Queue: "s"}),
		hides(protocol.ListFlows, backend.FlowsQuery{}, hidden, Access{Queue: "s"}),
		needs(protocol.CancelFlow, backend.FlowQuery{ID: "f"}, Access{Queue: "r"}, Access{Queue: "s"}),
		needs(protocol.RetryFlow, backend.FlowQuery{ID: "f"}, Access{Queue: "r"}, Access{Queue: "s"}),
		needs(protocol.SkipStep, backend.FlowStep{Flow: "f", Step: "a"}, Access{Queue: "r"}, Access{Queue: "s"}),
	}
}

func (c *guardedClient) attach() error {
	_, err := ask(c, protocol.Attach, protocol.Attaching{Consumer: 1, Queue: "q", Options: backend.AttachOptions{Prefetch: 1}})
	return err
}

func TestEveryRequestHasAPermissionCase(t *testing.T) {
	missing := maps.Clone(protocol.Signatures)
	delete(missing, protocol.Sync.Name)       // it only waits for what the client's consumers have done
	delete(missing, protocol.RenewToken.Name) // it needs a token instead of a permission, see token_test.go
	for _, p := range slices.Concat(permissionCases(), eitherCases()) {
		delete(missing, p.request)
	}
	require.Empty(t, slices.Sorted(maps.Keys(missing)), "decide who may make these calls, and add them to permissionCases")

	// Publishes and calls have cases, and commands need a consumer. The other frames concern only the session that sends them.
	known := []byte{protocol.FramePublish, protocol.FrameCall, protocol.FrameCommand, protocol.FramePing, protocol.FrameCancel,
		protocol.FrameBye, protocol.FrameHandlerPublish, protocol.FrameHandlerCall}
	for kind := range byte(protocol.FrameWelcome) {
		if !slices.Contains(known, kind) {
			require.ErrorContains(t, new(session).handle(kind, nil), "unknown frame kind", "a new frame needs a permission case")
		}
	}
}

func TestEachRequestNeedsItsPermissions(t *testing.T) {
	withGuardedClient(t, func(c *guardedClient) {
		require.NoError(c, c.attach())
		for i, p := range permissionCases() {
			if p.ofConsumer {
				continue
			}
			for _, a := range p.needs {
				c.allowAllBut(a)
				if !p.refused(c) {
					c.Errorf("case %d: %s is allowed without %+v", i, p.request, a)
				}
			}
			c.allowOnly(p.needs...)
			if p.refused(c) {
				c.Errorf("case %d: %s is refused with %+v", i, p.request, p.needs)
			}
		}
	})
}

func TestRequestsThatNeedPublishOrConsume(t *testing.T) {
	withGuardedClient(t, func(c *guardedClient) {
		for _, p := range eitherCases() {
			granted := map[Action][]Access{}
			for _, a := range p.needs {
				c.allowAllBut(Access{Action: Publish, Queue: a.Queue}, Access{Action: Consume, Queue: a.Queue})
				require.True(c, p.refused(c), "%s without %s", p.request, a.Queue)
				for _, action := range []Action{Publish, Consume} {
					granted[action] = append(granted[action], Access{Action: action, Queue: a.Queue})
				}
			}
			for action, all := range granted {
				c.allowOnly(all...)
				require.False(c, p.refused(c), "%s with %s", p.request, action)
			}
		}
	})
}

func TestRequestsOfAConsumerEndWithItsPermission(t *testing.T) {
	withGuardedClient(t, func(c *guardedClient) {
		require.NoError(c, c.attach())
		_, err := ask(c, protocol.Peers, protocol.Consumer{Consumer: 1})
		require.NoError(c, err)
		c.allowAllBut(Access{Action: Consume, Queue: "q"})
		brokertest.Elapse(c.srv.Lease * 3 / 4)
		for _, p := range permissionCases() {
			if p.ofConsumer {
				require.True(c, p.refused(c), p.request)
			}
		}
		for op := range protocol.Op(32) {
			c.send(protocol.FrameCommand, commandOf(op, backend.Settlement{Ticket: held}, 1))
		}
		stats := brokertest.Stats(c, c.b, "q")
		require.Equal(c, []int{2, 0}, []int{stats.Ready, stats.Unacked})
		require.ErrorIs(c, c.attach(), protocol.ErrDenied)
	})
}

// An empty batch names no queue. Its submitter must be able to start it and to wait for it, but a client without any queue must not.
func TestAFlowWithoutSteps(t *testing.T) {
	withGuardedClient(t, func(c *guardedClient) {
		for _, p := range []permissionCase{
			needs(protocol.AddSteps, stepsIn("empty")),
			needs(protocol.Flow, backend.FlowQuery{ID: "empty"}),
			needs(protocol.CancelFlow, backend.FlowQuery{ID: "empty"}),
		} {
			c.allowOnly()
			require.True(c, p.refused(c), p.request)
			c.allowOnly(Access{Action: Publish, Queue: "r"})
			require.False(c, p.refused(c), p.request)
		}
	})
}

// With AMQPRules one permission allows publishing to every queue. A step in a queue of its own would give such a client the results.
func TestAPublisherCannotJoinAFlowThatItMayNotRead(t *testing.T) {
	withGuardedClient(t, func(c *guardedClient) {
		c.srv.AMQPRules = true
		c.allowAllBut(Access{Action: Consume, Queue: "s"}, Access{Action: Bind, Queue: "s"})
		require.True(c, needs(protocol.AddSteps, stepsIn("open", "q")).refused(c))
		c.allowAllBut(Access{Action: Consume, Queue: "s"})
		require.False(c, needs(protocol.AddSteps, stepsIn("open", "q")).refused(c))
	})
}

func TestAWaitForAFlowOutlivesItsQueue(t *testing.T) {
	withGuardedClient(t, func(c *guardedClient) {
		c.allowOnly(Access{Action: Publish, Queue: "s"})
		_, err := ask(c, protocol.WaitFlow, backend.FlowQuery{ID: "open"})
		require.NoError(c, err)
		require.NoError(c, c.b.Delete(c.Context(), bourse.Queue{Name: "s"}))
		require.NoError(c, backend.PartsOf(c.b).Backend.CancelFlow(c.Context(), "open"))
		synctest.Wait()
		report, err := answerOf[backend.FlowReport](c, c.lastID)
		require.NoError(c, err)
		require.NotEqual(c, model.FlowRunning, report.Flow.State)
	})
}
