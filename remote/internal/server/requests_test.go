package server

// Goal: whatever a client sends, the server stays up, its log stays readable, and a malformed request ends only that session, with a
// reason. Method: a client that writes frames by hand, and a fuzzer that starts from one valid request of each kind.

import (
	"bytes"
	"context"
	"maps"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
	"github.com/boursemq/bourse/storage"
)

// rawClient has a session on a broker with a queue "q" of five messages, one of them dead. Its consumer 1 holds the first delivery, and
// consumer 2 is a Get.
type rawClient struct {
	*testing.T
	disk *storage.MemFS
	b    *bourse.Broker
	srv  *Server
	conn net.Conn
	end  chan protocol.End
}

const firstFreeID = 3

func withRawClient(t *testing.T, f func(c *rawClient)) {
	synctest.Test(t, func(t *testing.T) {
		c := &rawClient{T: t, disk: new(storage.MemFS), end: make(chan protocol.End, 1)}
		var err error
		c.b, err = bourse.NewBroker(t.Context(), bourse.Options{Engine: smallEngine(t, c.disk)})
		require.NoError(t, err)
		defer func() { require.NoError(t, c.b.Close()) }()
		q := bourse.Queue{Name: "q", Priorities: 2, Status: bourse.StatusMemory{Window: time.Hour}}
		require.NoError(t, c.b.Declare(t.Context(), q))
		brokertest.Send(t, c.b, "q", "dead", "a", "b", "c", "d")
		d, err := c.b.Get(t.Context(), "q")
		require.NoError(t, err)
		require.NoError(t, d.Reject(""))
		c.srv, err = New(backend.PartsOf(c.b), Config{Lease: time.Minute, MaxClients: 2})
		require.NoError(t, err)
		require.NoError(t, c.greet(helloWith()).Refusal)
		go c.read() // ends with the connection
		options := backend.AttachOptions{Prefetch: 2, Credit: 1}
		c.send(protocol.FrameCall, callOf(1, protocol.Attach, protocol.Attaching{Consumer: 1, Queue: "q", Options: options}))
		c.send(protocol.FrameCall, callOf(2, protocol.Get, protocol.Getting{Consumer: 2, Queue: "q"}))
		f(c)
	})
}

func smallEngine(t *testing.T, disk storage.FS) bourse.Engine {
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: disk, SegmentBytes: 16 << 10, CheckpointBytes: 64 << 10})
	require.NoError(t, err)
	return e
}

func (c *rawClient) greet(hello protocol.Hello) protocol.Welcome {
	near, far := net.Pipe()
	c.srv.accept(far, true)
	c.conn = near
	c.send(protocol.FrameHello, codec.Append(nil, hello))
	_, body, err := link.ReadOne(near, protocol.MaxWelcomeBytes)
	require.NoError(c, err)
	r := wire.NewReader(body)
	w, err := codec.Read[protocol.Welcome](&r)
	require.NoError(c, err)
	return w
}

// readFrames passes the server's frames to handle until the connection ends. Like a link, it answers marks and joins pieces.
func (c *rawClient) readFrames(handle func(kind byte, body []byte)) {
	const ack, mark, piece = 0, 254, 255
	conn, received := c.conn, 0
	var pieces []byte
	for {
		kind, body, err := link.ReadOne(conn, protocol.MaxAnswerBytes)
		if err != nil {
			return
		}
		received += link.HeaderBytes + len(body)
		switch kind {
		case mark:
			frame := link.Finish(wire.AppendUvarint(link.AppendHeader(nil, ack), uint64(received)), 0)
			go func() { _, _ = conn.Write(frame) }() // ends with the connection at the latest
		case piece:
			pieces = append(pieces, body...)
			if kind, body, err := link.ReadOne(bytes.NewReader(pieces), protocol.MaxAnswerBytes); err == nil {
				pieces = nil
				handle(kind, body)
			}
		default:
			handle(kind, body)
		}
	}
}

func (c *rawClient) read() {
	c.readFrames(func(kind byte, body []byte) {
		if r := wire.NewReader(body); kind == protocol.FrameEnd {
			end, _ := codec.Read[protocol.End](&r)
			c.end <- end
		}
	})
}

func (c *rawClient) send(kind byte, body []byte) {
	_, _ = c.conn.Write(link.Finish(append(link.AppendHeader(nil, kind), body...), 0)) // the session may have ended
	synctest.Wait()
}

func callOf[A, R any](id uint64, call protocol.Call[A, R], args A) []byte {
	return codec.Append(wire.AppendString(wire.AppendUvarint(nil, id), call.Name), args)
}

func commandOf(op protocol.Op, s backend.Settlement, number int64) []byte {
	return (&protocol.Command{Op: op, Consumer: 1, Settlement: s, Number: number}).AppendTo(nil)
}

func publishOf(id uint64, m model.Message) []byte {
	made := model.MessageID{Stamp: &model.Stamp{Sender: 1, Seq: id, Floor: id}}
	return protocol.AppendPublish(nil, id, made, &m, codec.EncodeHeaders(m.Headers))
}

var held = backend.Ticket{Tag: 1}

func TestMalformedInputEndsOnlyThatSession(t *testing.T) {
	valid := publishOf(firstFreeID, model.Message{RoutingKey: "q"})
	foreign := backend.Settlement{Ticket: backend.Ticket{Tag: 2}}
	settle := func(s backend.Settlement) []byte { s.Ticket = held; return commandOf(protocol.OpSettle, s, 0) }
	for name, c := range map[string]struct {
		kind byte
		body []byte
		says string
	}{
		"a kind":            {99, nil, "unknown frame kind 99"},
		"a server's frame":  {protocol.FrameConfirms, nil, "unknown frame kind"},
		"a call":            {protocol.FrameCall, callOf(firstFreeID, protocol.Call[int, int]{Name: "open"}, 0), `unknown call "open"`},
		"its arguments":     {protocol.FrameCall, callOf(firstFreeID, protocol.Call[int, int]{Name: "purge"}, 7), "arguments of purge"},
		"half a publish":    {protocol.FramePublish, valid[:len(valid)/2], "malformed publish"},
		"a settlement":      {protocol.FrameCommand, settle(backend.Settlement{Verdict: 9}), "out of range"},
		"a pause":           {protocol.FrameCommand, settle(backend.Settlement{Verdict: 1, Pause: 1 << 62}), "out of range"},
		"a result":          {protocol.FrameCommand, settle(backend.Settlement{Result: new(string(make([]byte, 1<<20+1)))}), "out of range"},
		"a prefetch":        {protocol.FrameCommand, commandOf(protocol.OpSetPrefetch, backend.Settlement{}, 1<<16), "out of range"},
		"a foreign tag":     {protocol.FrameCommand, commandOf(protocol.OpAck, foreign, 0), "out of range"},
		"an acknowledgment": {0, []byte{0xff, 0xff, 0x7f}, "were sent"},
	} {
		t.Run(name, func(t *testing.T) {
			withRawClient(t, func(client *rawClient) {
				before := brokertest.Stats(t, client.b, "q")
				client.send(c.kind, c.body)
				end := <-client.end
				require.True(t, end.Violation)
				require.Contains(t, end.Reason, c.says)
				<-time.After(2 * time.Second)
				after := brokertest.Stats(t, client.b, "q")
				require.Equal(t, []any{before.Enqueued, before.Acked, 0}, []any{after.Enqueued, after.Acked, after.Unacked})
				require.NoError(t, client.greet(helloWith()).Refusal)
				require.NoError(t, client.conn.Close())
			})
		})
	}
}

// stalledPurges is a backend whose Purge waits for the end of the session.
type stalledPurges struct{ backend.Backend }

func (stalledPurges) Purge(ctx context.Context, _ string) (int, error) {
	<-ctx.Done()
	return 0, ctx.Err()
}

func TestUnansweredRequestsAreBounded(t *testing.T) {
	withRawClient(t, func(first *rawClient) {
		c := &rawClient{T: first.T, end: make(chan protocol.End, 1)}
		parts := backend.PartsOf(first.b)
		parts.Backend = stalledPurges{parts.Backend}
		var err error
		c.srv, err = New(parts, Config{Lease: time.Minute, MaxClients: 1})
		require.NoError(c, err)
		require.NoError(c, c.greet(helloWith()).Refusal)
		go c.read() // ends with the connection
		for id := range uint64(protocol.MaxCalls + 1) {
			require.Empty(c, c.end)
			c.send(protocol.FrameCall, callOf(1+id, protocol.Purge, protocol.Queue{Queue: "q"}))
		}
		require.Contains(c, (<-c.end).Reason, "bytes are unanswered")
	})
}

func TestTheIDOfAnUnansweredRequestIsRefused(t *testing.T) {
	withRawClient(t, func(c *rawClient) {
		for range 2 { // the call waits for the ack of the delivery
			require.Empty(c, c.end)
			c.send(protocol.FrameCall, callOf(firstFreeID, protocol.WatchDrain, protocol.Consumer{Consumer: 1}))
		}
		require.Contains(c, (<-c.end).Reason, "repeats the id")
	})
}

func TestVersions(t *testing.T) {
	withRawClient(t, func(c *rawClient) {
		require.ErrorIs(t, c.greet(protocol.Hello{Version: 3, OldestVersion: 2}).Refusal, protocol.ErrUnsupported)
		w := c.greet(protocol.Hello{Version: 2, OldestVersion: 1, Features: helloWith("later").Features})
		require.NoError(t, w.Refusal)
		require.Equal(t, slices.Sorted(maps.Keys(protocol.Signatures)), slices.Sorted(maps.Keys(handlers)))
		require.Equal(t, protocol.ServerFeatures(), w.Features)
		require.NoError(t, c.conn.Close())
	})
}

func addSeeds(f *testing.F) {
	m := model.Message{RoutingKey: "q", ID: "id", Headers: map[string]any{"h": 1}, TTL: time.Hour, Delay: 1, Body: []byte("body")}
	own := model.Message{RoutingKey: "q", MaxRetries: 2, Retry: &model.Backoff{Pauses: []time.Duration{1}}}
	ms, id := []model.Message{m, own}, uint64(firstFreeID)
	at := backend.Locator{Queue: "q", Position: model.Position{Seq: 5, State: model.StateReady}}
	dead := backend.Locator{Queue: bourse.ParkingQueue, Position: model.Position{Seq: 1}}
	queue := model.Settings{Name: "q", Priorities: 2, MaxRetries: 3, TTL: time.Hour, DeadLetter: model.DeadLetter{RoutingKey: "r"}}
	ds := []model.Declaration{
		route.Exchange{Name: "x", Kind: 1}, model.Settings{Name: "r", Shards: 2, MaxMessages: 5},
		route.Binding{Exchange: "x", Queue: "q"},
		model.Schedule{Name: "s", Cron: "@daily", Message: model.Message{RoutingKey: "q"}},
	}
	nack := backend.Settlement{Ticket: held, Verdict: model.SettleNack, Pause: time.Second, Note: "note"}
	done := backend.Settlement{Ticket: held, Verdict: model.SettleDone, Result: new("result"), Sync: true}
	for _, body := range [][]byte{
		callOf(id, protocol.PublishAtomic, protocol.Transaction{Messages: ms, First: model.MessageID{Stamp: &model.Stamp{Seq: 1}}}),
		callOf(id, protocol.Declare, protocol.Declarations{All: ds}),
		callOf(id, protocol.Update, protocol.Declarations{All: []model.Declaration{queue}}),
		callOf(id, protocol.Reconcile, protocol.Reconciling{All: ds, Options: backend.ReconcileOptions{Prune: true, Version: 1}}),
		callOf(id, protocol.Delete, protocol.Deleting{All: append(ds, queue), Only: model.OnlyEmpty}),
		callOf(id, protocol.Change, protocol.Changing{Locator: at, Change: backend.Change{What: model.ChangePriority, Priority: 1}}),
		callOf(id, protocol.Replace, protocol.Replacing{Locator: at, Ref: 1, Message: m}),
		callOf(id, protocol.Replay, protocol.Replaying{Moves: []backend.Locator{dead, at}}),
		callOf(id, protocol.Browse, backend.BrowseRequest{Queue: "q", States: 255, Cursor: backend.Cursor{After: at.Position, End: 9}}),
		callOf(id, protocol.Peek, at),
		callOf(id, protocol.Arrivals, protocol.Following{Queue: "q", After: "1.1", Limit: 5}),
		callOf(id, protocol.LargestGroups, protocol.Largest{Queue: "q", N: 5}),
		callOf(id, protocol.ConfiguredGroups, protocol.GroupPage{Queue: "q", After: "a", N: 5}),
		callOf(id, protocol.SearchJobs, backend.JobSearch{Queue: at.Queue, Limit: 1, Scan: 1}),
		callOf(id, protocol.EraseHistory, backend.Erasure{Queue: at.Queue}),
		callOf(id, protocol.NeedLargeValues, protocol.None{}),
		callOf(id, protocol.NeedSafeDefaults, protocol.None{}),
		callOf(id, protocol.KeepOrigin, protocol.None{}),
		callOf(id, protocol.Uploads, protocol.None{}),
		callOf(id, protocol.JournalValue, protocol.Fetching{Consumer: 1}),
		callOf(id, protocol.Reschedule, protocol.Changing{
			Locator: at, Change: backend.Change{What: model.ChangeReschedule, Due: time.Unix(1e9, 0)},
		}),
		callOf(id, protocol.ControlSchedule, model.ScheduleChange{Name: "s", Action: model.ScheduleBeginRun, Job: "j"}),
		callOf(id, protocol.ControlGroup, protocol.Controlling{Queue: "q", Change: model.GroupChange{
			Group: "g", Action: model.GroupSetLimits, Limits: model.GroupLimits{Concurrency: 2, Rate: model.Rate{Deliveries: 3}},
		}}),
		callOf(id, protocol.GroupStats, protocol.Group{Queue: "q", Group: "g"}),
		callOf(id, protocol.Track, protocol.Tracking{Queue: "q", ID: "id", Durable: true}),
		callOf(id, protocol.Watch, protocol.Watching{Queue: "q", ID: "id"}),
		callOf(id, protocol.Finished, backend.FinishedRequest{Queue: "q", Before: model.ListEnd, Limit: 5}),
		callOf(id, protocol.SaveProgress, protocol.Progressing{Consumer: 1, Ticket: held, Progress: model.Progress{Done: 1}}),
		callOf(id, protocol.Progress, protocol.Progressing{Consumer: 1, Ticket: held}),
		callOf(id, protocol.OpenJournal, protocol.Recording{Consumer: 1, Ticket: held}),
		callOf(id, protocol.Record, protocol.Recording{Consumer: 1, Ticket: held, Write: model.JournalWrite{
			Kind: model.EntryStep, Name: "step", Value: "1",
		}}),
		callOf(id, protocol.Signal, backend.JobSignal{Queue: "q", ID: "id", Name: "signal", Value: []byte("true")}),
		callOf(id, protocol.Pause, protocol.Pausing{Queue: "q", Paused: true}),
		callOf(id, protocol.Backup, protocol.BackupPiece{Backup: 1, First: true}),
		callOf(id, protocol.Attach, protocol.Attaching{Consumer: 3, Queue: "q", Options: backend.AttachOptions{Prefetch: 5, Priority: 1}}),
		callOf(id, protocol.AttachExtending, protocol.Attaching{Consumer: 3, Queue: "q", Options: backend.AttachOptions{Prefetch: 5}}),
		callOf(id, protocol.Settle, protocol.Settling{Consumer: 1, Settlement: done}),
		callOf(id, protocol.Extend, protocol.Settling{Consumer: 2, Settlement: nack}),
		callOf(id, protocol.AckAndPublish, protocol.AckedTransaction{Consumer: 1, Ack: backend.AtomicAck{Ticket: held}, Messages: ms}),
		callOf(id, protocol.Close, protocol.Closing{Consumer: 1, Lost: true}),
	} {
		f.Add(byte(protocol.FrameCall), body, commandOf(protocol.OpAck, nack, 0))
	}
	f.Add(byte(protocol.FramePublish), publishOf(id, m), []byte(nil))
	for op := protocol.OpAck; op <= protocol.OpSetWindow; op++ {
		f.Add(byte(protocol.FrameCommand), commandOf(op, nack, 2), commandOf(protocol.OpSettle, nack, 0))
	}
}

func FuzzRequests(f *testing.F) {
	addSeeds(f)
	f.Fuzz(func(t *testing.T, kind byte, body, command []byte) {
		withRawClient(t, func(c *rawClient) {
			t := c.T
			c.send(kind, body)
			c.send(protocol.FrameCommand, command)
			replayed, err := bourse.NewBroker(t.Context(), bourse.Options{Engine: smallEngine(t, brokertest.Crashed(c.disk))})
			require.NoError(t, err)
			for _, q := range inspect.Stats(c, replayed).Queues {
				for _, err := range replayed.Browse(context.Background(), q.Name, bourse.BrowseOptions{}) {
					require.NoError(t, err)
				}
			}
			require.NoError(t, replayed.Close())
			require.NoError(t, c.conn.Close())
		})
	})
}

// The backend derives contexts from that of a request, and its errors must still match the client's.
func TestADeadlineStaysADeadline(t *testing.T) {
	ctx, cancel := newRequestContext(t.Context())
	derived, end := context.WithCancel(ctx)
	defer end()
	cancel(context.DeadlineExceeded)
	<-derived.Done()
	require.ErrorIs(t, derived.Err(), context.DeadlineExceeded)
}

// A node that catches up from a snapshot tells all its consumers of withdrawals, also those whose Attach has not returned yet.
func TestAWithdrawalBeforeTheConsumerIsAttached(t *testing.T) {
	withRawClient(t, func(c *rawClient) {
		synctest.Wait()
		for _, session := range c.srv.sessions {
			d, err := session.register(firstFreeID, 0)
			require.NoError(c, err)
			d.Notify(backend.Withdrew, backend.Ticket{})
		}
		synctest.Wait()
		require.Len(c, inspect.Stats(c, c.b).Clients, 1)
		require.Empty(c, c.end)
	})
}

// unreadyBackend is a node that has had no majority since its start.
type unreadyBackend struct{ backend.Backend }

func (unreadyBackend) Health() backend.Health {
	return backend.Health{Live: true, WhyNotReady: "node 2 is down"}
}

func (unreadyBackend) CanRelay(context.Context) (int, error) { return 0, engine.ErrNoQuorum }

func TestOnlyAnOperatorGetsASessionWithoutAMajority(t *testing.T) {
	for kind, forbidden := range map[byte][]byte{
		protocol.FramePublish: publishOf(2, model.Message{RoutingKey: "q"}),
		protocol.FrameCall:    callOf(2, protocol.Get, protocol.Getting{Consumer: 1, Queue: "q"}),
	} {
		withRawClient(t, func(first *rawClient) {
			c := &rawClient{T: t, end: make(chan protocol.End, 1)}
			parts := backend.PartsOf(first.b)
			parts.Backend = unreadyBackend{parts.Backend}
			var err error
			c.srv, err = New(parts, Config{Lease: time.Minute, MaxClients: 2})
			require.NoError(t, err)
			refusal := c.greet(helloWith()).Refusal
			require.ErrorIs(t, refusal, engine.ErrNoQuorum)
			require.ErrorContains(t, refusal, "node 2 is down")

			require.NoError(t, c.greet(helloWith(protocol.FeatureOperator)).Refusal)
			go c.read() // ends with the connection
			c.send(protocol.FrameCall, callOf(1, protocol.Stats, protocol.None{}))
			require.Empty(t, c.end)
			c.send(kind, forbidden)
			require.Len(t, c.end, 1)
			require.Contains(t, (<-c.end).Reason, "an operator's session has no request")
			require.NoError(t, c.conn.Close())
		})
	}
}
