package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/seam"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: with Config.FastTransient a transient message is confirmed before it is replicated, and is otherwise a message like any other.
// Method: the groups of the queues commit nothing for a while, and the metadata group goes on. A publish that returns meanwhile was early.

// earlyStage is three nodes. The subject b publishes.
type earlyStage struct {
	*stage
	ctx  context.Context
	b    *bourse.Broker
	log  testkit.Log
	held atomic.Bool // only the metadata group takes proposals
}

// moment is enough for several commits, and too short for an election.
const moment = 3 * defaultRTT

func newEarlyStage(t *testing.T, change ...func(*cluster)) *earlyStage {
	s := &earlyStage{stage: &stage{cluster: newJoinCluster(t, 3, 3), t: t}, ctx: ctxOf(t)}
	for i := range s.base.Join {
		s.base.Join[i] = fmt.Sprintf("127.0.0.%d:7000", i+1)
	}
	s.prepare = func(cfg *replicate.Config) { seamsIn(cfg).Dial = testkit.NetworkOf(t).Host(ipOf(*cfg)).Dial }
	s.base.FastTransient = true
	s.base.KeepLeaders = true
	s.base.Groups = 8
	s.base.Replicas = 3
	for _, f := range change {
		f(s.cluster)
	}
	others := s.options
	s.options = func(o *bourse.Options) {
		o.Logger = s.log.Logger()
		if others != nil {
			others(o)
		}
	}
	all := s.launch()
	s.ok(all[0].broker.PauseMoves(s.ctx, true))
	s.declareAll(all[0], 0, "q")
	hosts, proxies := hostsAndProxies(all, s.nodesOf(all[0], "q"))
	all = slices.Concat(proxies, hosts)
	s.subject = all[0]
	s.peers = all[1:]
	s.b = s.subject.broker
	for _, in := range all {
		control(in.node, func(c *controls) { c.propose = s.unlessHeld })
	}
	t.Cleanup(func() { s.held.Store(false) })
	s.declare(bourse.Queue{Name: "r"}, bourse.Exchange{Name: "both", Kind: bourse.Fanout},
		bourse.Binding{Exchange: "both", Queue: "q"}, bourse.Binding{Exchange: "both", Queue: "r"})
	return s
}

func (s *earlyStage) unlessHeld(next seam.ProposeFunc) seam.ProposeFunc {
	return failIf(func(group uint64) bool { return s.held.Load() && group != 1 }, next)
}

func failIf(chosen func(group uint64) bool, next seam.ProposeFunc) seam.ProposeFunc {
	return func(to *client.Session, entry []byte, timeout time.Duration) (*dragonboat.RequestState, error) {
		if chosen(to.ShardID) {
			return nil, dragonboat.ErrSystemBusy
		}
		return next(to, entry, timeout)
	}
}

// declare returns when the subject routes without asking the others.
func (s *earlyStage) declare(ds ...bourse.Declaration) {
	s.t.Helper()
	s.ok(s.b.Declare(s.ctx, ds...))
	passes(moment)
	_, err := s.b.DeclarationsContext(s.ctx)
	s.ok(err)
}

// deafen keeps the subject from learning what the others commit, until undo is called.
func (s *earlyStage) deafen() (undo func()) {
	s.t.Helper()
	s.leadElsewhere()
	s.declare(bourse.Queue{Name: "q"})
	deaf := &controlsOf(s.subject.node).deaf
	deaf.Store(true)
	return func() { deaf.Store(false) }
}

// begin makes a call in the background.
func begin(call func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- call() }() // ends with the call, which the test ends
	return result
}

// isEarly reports whether a publish, which must succeed, returns while nothing is committed.
func (s *earlyStage) isEarly(publish func() error) bool {
	s.t.Helper()
	s.held.Store(true)
	result := begin(publish)
	passes(moment)
	early := len(result) > 0
	s.held.Store(false)
	s.ok(<-result)
	return early
}

// replace deletes queues and declares them again, behind the back of the subject. It hears nothing until undo is called.
func (s *earlyStage) replace(queues ...bourse.Declaration) (undo func()) {
	s.t.Helper()
	undo = s.deleteUnheard(queues...)
	s.ok(s.peers[0].broker.Declare(s.ctx, queues...))
	return undo
}

func (s *earlyStage) deleteUnheard(queues ...bourse.Declaration) (undo func()) {
	s.t.Helper()
	undo = s.deafen()
	s.ok(s.peers[0].broker.Delete(s.ctx, queues...))
	return undo
}

func transient(queue string, number int) bourse.Message {
	return bourse.Message{RoutingKey: queue, ID: fmt.Sprint(number), Body: fmt.Append(nil, number), Transient: true}
}

// send publishes the transient messages with the numbers below count.
func (s *earlyStage) send(queue string, count int) {
	s.t.Helper()
	for i := range count {
		s.ok(s.b.Publish(s.ctx, transient(queue, i)))
	}
}

// requireNumbers checks that a queue has the numbers below count, in order.
func (s *earlyStage) requireNumbers(at *bourse.Broker, queue string, count int) {
	s.t.Helper()
	var got, want []string
	for m, err := range at.Browse(s.ctx, queue, bourse.BrowseOptions{}) {
		s.ok(err)
		require.False(s.t, m.Transient, "it is stored")
		got = append(got, string(m.Body))
	}
	for i := range count {
		want = append(want, fmt.Sprint(i))
	}
	require.Equal(s.t, want, got, queue)
}

func (s *earlyStage) failed() uint64 { return inspect.Activity(s.t, s.b).Failed }

// publishers has the ways to publish one message.
var publishers = map[string]func(context.Context, *bourse.Broker, bourse.Message) error{
	"Publish": func(ctx context.Context, b *bourse.Broker, m bourse.Message) error { return b.Publish(ctx, m) },
	"PublishAsync": func(ctx context.Context, b *bourse.Broker, m bourse.Message) error {
		return b.PublishAsync(ctx, m).Wait(ctx)
	},
	"TryPublish": func(ctx context.Context, b *bourse.Broker, m bourse.Message) error {
		confirm, err := b.TryPublish(ctx, m)
		if err != nil {
			return err
		}
		return confirm.Wait(ctx)
	},
	"PublishBatch": func(ctx context.Context, b *bourse.Broker, m bourse.Message) error {
		return b.PublishBatch(ctx, []bourse.Message{m})
	},
	"SubmitBatch": func(ctx context.Context, b *bourse.Broker, m bourse.Message) error {
		_, err := b.SubmitBatch(ctx, []bourse.Message{m})
		return err
	},
	"Enqueue": func(ctx context.Context, b *bourse.Broker, m bourse.Message) error {
		_, err := b.Enqueue(ctx, m.RoutingKey, m)
		return err
	},
	"Submit": func(ctx context.Context, b *bourse.Broker, m bourse.Message) error {
		_, err := b.Submit(ctx, m.RoutingKey, m)
		return err
	},
}

func TestEachPublisherIsConfirmedEarly(t *testing.T) {
	for name, option := range map[string]bool{"with the option": true, "without it": false} {
		simulateCase(t, name, func(t *testing.T) {
			s := newEarlyStage(t, func(c *cluster) { c.base.FastTransient = option })
			count := 0
			for where, b := range map[string]*bourse.Broker{"node": s.b, "client": clientOf(t, serveAt(t, s.b))} {
				for name, publish := range publishers {
					for _, isTransient := range []bool{true, false} {
						m := transient("q", count)
						m.Transient = isTransient
						count++
						require.Equal(t, option && isTransient, s.isEarly(func() error { return publish(s.ctx, b, m) }), "%s %s", where, name)
					}
					m := transient("missing", 0)
					m.Mandatory = true
					err := publish(s.ctx, b, m)
					require.True(t, matchesAny(err, bourse.ErrUnroutable, bourse.ErrNotFound), "%s %s: %v", where, name, err)
				}
				require.ErrorIs(t, b.Publish(s.ctx, bourse.Message{Exchange: "missing", Transient: true}), bourse.ErrNoExchange)
			}
			s.requireNumbers(s.peers[0].broker, "q", count)
			require.EqualValues(t, count, inspect.Activity(t, s.b).Confirmed)
			d, err := s.b.Get(s.ctx, "q")
			s.ok(err)
			require.False(t, d.Transient, "it is stored")
			require.False(t, s.isEarly(func() error { return d.AckAndPublish(s.ctx, transient("q", 0)) }))
			require.False(t, s.isEarly(func() error { return s.b.PublishAtomic(s.ctx, []bourse.Message{transient("q", 0)}) }))
			require.False(t, s.isEarly(s.amqpPublisher("q")), "delivery_mode is ignored")
		})
	}
}

// One process is the oracle: a node confirms early what that keeps in memory. With several queues, it must do so in all.
func TestEarlyIsWhatOneProcessKeepsInMemory(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newEarlyStage(t)
		alone, err := bourse.NewBroker(s.ctx, bourse.Options{Dir: t.TempDir()})
		s.ok(err)
		defer func() { s.ok(alone.Close()) }()
		early := 0
		for i, c := range []struct {
			q bourse.Queue
			m bourse.Message
		}{
			{}, {q: bourse.Queue{Priorities: 3, TTL: time.Hour}}, {m: bourse.Message{Delay: time.Hour}},
			{m: bourse.Message{GroupID: "g"}}, {q: bourse.Queue{MaxMessages: 9}}, {q: bourse.Queue{MaxBytes: 9999}},
			{q: bourse.Queue{MaxMessages: 9, Overflow: bourse.DropHead}}, {q: bourse.Queue{Dedup: bourse.Dedup{Window: time.Hour}}},
			{q: bourse.Queue{Inbox: bourse.InboxMemory{Window: time.Hour}}}, {q: bourse.Queue{Status: bourse.StatusMemory{Window: time.Hour}}},
			{q: bourse.Queue{Priorities: 2, Fairness: bourse.Fairness{LowerOneIn: 2}}}, {q: bourse.Queue{Rate: bourse.Rate{Deliveries: 9}}},
			{q: bourse.Queue{Concurrency: 9}}, {q: bourse.Queue{Expires: time.Hour}}, {q: bourse.Queue{Shards: 2}},
			{q: bourse.Queue{SingleActiveConsumer: true}},
		} {
			name := fmt.Sprint("case", i)
			c.q.Name = name
			c.m.RoutingKey = name
			c.m.Transient = true
			s.ok(errors.Join(alone.Declare(s.ctx, c.q), alone.Publish(s.ctx, c.m)))
			stats, _ := inspect.QueueStats(t, alone, name)
			early += stats.Transient
			s.declare(c.q, bourse.Exchange{Name: name, Kind: bourse.Fanout},
				bourse.Binding{Exchange: name, Queue: "q"}, bourse.Binding{Exchange: name, Queue: name})
			for _, c.m.Exchange = range []string{"", name} {
				require.Equal(t, stats.Transient == 1, s.isEarly(func() error { return s.b.Publish(s.ctx, c.m) }), "%+v", c)
			}
		}
		require.Equal(t, 3, early)
	})
}

// A message is proposed a second time if its queue was replaced, or if a DeleteIf held it up. Its publisher has long reused the buffers by
// then, and has published more.
func TestEarlyMessagesKeepTheirOrderAndContent(t *testing.T) {
	detours := map[string]func(*earlyStage) (end func()){
		"a slow group": func(s *earlyStage) func() {
			s.held.Store(true)
			return func() { s.held.Store(false) }
		},
		"a replaced queue": func(s *earlyStage) func() { return s.replace(bourse.Queue{Name: "own"}) },
		"a DeleteIf":       func(s *earlyStage) func() { return s.seal(bourse.Queue{Name: "own"}) },
	}
	for name, detour := range detours {
		simulateCase(t, name, func(t *testing.T) {
			s := newEarlyStage(t)
			s.declare(bourse.Queue{Name: "own"})
			for _, last := range []string{"transient", "durable", "durable at once", "atomic"} {
				const count = 50
				end := detour(s)
				m := bourse.Message{RoutingKey: "own", Body: make([]byte, 8), Headers: map[string]any{}, Transient: true}
				for i := range count {
					m.Body = fmt.Append(m.Body[:0], i)
					m.Headers["n"] = i
					s.ok(s.b.Publish(s.ctx, m))
				}
				m.Body = fmt.Append(m.Body[:0], count)
				m.Transient = last == "transient"
				if last == "durable at once" {
					go end() // returns by itself
				} else {
					s.endWhileSlow(end)
				}
				if last == "atomic" {
					s.ok(s.b.PublishAtomic(s.ctx, []bourse.Message{m}))
				} else {
					s.ok(s.b.Publish(s.ctx, m))
				}
				s.requireNumbers(s.b, "own", count+1)
				first, err := inspect.Find(s.ctx, s.b, "own", s.firstID("own"))
				s.ok(err)
				require.EqualValues(t, 0, first.Headers["n"])
				_, err = s.b.Purge(s.ctx, "own")
				s.ok(err)
			}
			require.Zero(t, s.failed())
		})
	}
}

// endWhileSlow lets the subject learn the outcome of a detour from the metadata group, a moment before the queues commit again.
func (s *earlyStage) endWhileSlow(end func()) {
	s.held.Store(true)
	end()
	_, err := s.b.DeclarationsContext(s.ctx)
	s.ok(err)
	time.AfterFunc(moment, func() { s.held.Store(false) })
}

func (s *earlyStage) firstID(queue string) string {
	for m, err := range s.b.Browse(s.ctx, queue, bourse.BrowseOptions{}) {
		s.ok(err)
		return m.ID
	}
	return ""
}

// seal starts a DeleteIf on another node. It seals the queues, finds a message in a further one, and cannot give up until end is called.
func (s *earlyStage) seal(queues ...bourse.Declaration) (end func()) {
	s.t.Helper()
	second := bourse.Queue{Name: "second", Replicas: 1}
	s.declare(second)
	s.ok(s.b.Publish(s.ctx, bourse.Message{RoutingKey: second.Name}))
	refused := s.refuse(s.peers[0], func(group uint64) bool { return group == 1 })
	result := begin(func() error {
		return s.peers[0].broker.DeleteIf(s.ctx, bourse.DeleteOnly{IfEmpty: true}, append(slices.Clip(queues), second)...)
	})
	s.t.Cleanup(func() { require.ErrorIs(s.t, <-result, bourse.ErrNotEmpty) })
	passes(moment)
	require.Empty(s.t, result)
	return func() {
		passes(moment)
		refused()
	}
}

// refuse keeps one node from proposing to some groups.
func (s *earlyStage) refuse(in *instance, chosen func(group uint64) bool) (undo func()) {
	control(in.node, func(c *controls) {
		c.propose = func(next seam.ProposeFunc) seam.ProposeFunc { return failIf(chosen, s.unlessHeld(next)) }
	})
	return func() { control(in.node, func(c *controls) { c.propose = s.unlessHeld }) }
}

func TestEarlyMessagesAreLimited(t *testing.T) {
	for name, limit := range map[string]func(*bourse.Options){
		"MaxPending":      func(o *bourse.Options) { o.MaxPending = 4 },
		"MaxPendingBytes": func(o *bourse.Options) { o.MaxPendingBytes = 8 << 20 },
		"MemoryLimit":     func(o *bourse.Options) { o.MemoryLimit = 8 << 20 },
	} {
		simulateCase(t, name, func(t *testing.T) {
			s := newEarlyStage(t, func(c *cluster) { c.options = limit })
			m := bourse.Message{RoutingKey: "q", Body: make([]byte, 2<<20), Transient: true}
			s.held.Store(true)
			var confirmed atomic.Int64
			result := begin(func() (err error) {
				for i := 0; i < 9 && err == nil; i++ {
					err = s.b.Publish(s.ctx, m)
					confirmed.Add(1)
				}
				return err
			})
			passes(moment)
			require.Contains(t, []int64{3, 4}, confirmed.Load())
			require.EqualValues(t, confirmed.Load(), inspect.Stats(t, s.b).Pending)
			s.held.Store(false)
			s.ok(<-result)
			require.Equal(t, 9, s.statsOf(s.subject, "q", func(bourse.QueueStats) bool { return true }).Ready)
			require.Zero(t, inspect.Stats(t, s.b).Pending)
		})
	}
}

func TestNoEarlyConfirmWithoutALease(t *testing.T) {
	refused := func(s *earlyStage, want error) {
		for name, publish := range publishers {
			ctx, cancel := context.WithTimeout(s.ctx, moment)
			require.ErrorIs(s.t, publish(ctx, s.subject.broker, transient("q", 0)), want, name)
			cancel()
		}
	}
	simulateCase(t, "cut off, and started alone", func(t *testing.T) {
		s := newEarlyStage(t)
		s.isolate(s.subject)
		passes(pastLease)
		refused(s, bourse.ErrNoQuorum)
		s.subject.stop()
		s.subject = s.run(s.subject.cfg)
		passes(time.Second)
		refused(s, bourse.ErrNoQuorum)
	})
	simulateCase(t, "it ends while the log has no room", func(t *testing.T) {
		s := newEarlyStage(t, func(c *cluster) {
			c.options = func(o *bourse.Options) { o.Compression = bourse.CompressOff }
		})
		s.held.Store(true)
		var expired atomic.Bool
		var waited time.Duration
		result := begin(func() (err error) {
			for err == nil && !expired.Load() {
				err = s.b.Publish(s.ctx, bourse.Message{RoutingKey: "q", Body: make([]byte, 1<<20), Transient: true})
			}
			confirmed := time.Now()
			inspect.Activity(t, s.b, "q") // it waits for early messages, and for nothing else
			waited = time.Since(confirmed)
			return err
		})
		passes(moment)
		expired.Store(true) // the publish that waits for room is the last
		undo := s.refuse(s.subject, func(group uint64) bool { return group == 1 })
		passes(pastLease)
		s.held.Store(false)
		s.ok(<-result)
		undo()
		require.Zero(t, waited, "virtual time has passed, so the message was not stored at its confirm")
	})
	simulateCase(t, "closing", func(t *testing.T) {
		s := newEarlyStage(t)
		s.keepBusy(time.Second)
		stopped := begin(func() error { return s.b.Shutdown(s.ctx) })
		passes(moment)
		require.False(t, s.isEarly(func() error { return s.b.Publish(s.ctx, transient("q", 0)) }))
		s.ok(<-stopped)
		refused(s, bourse.ErrClosed)
	})
	simulateCase(t, "full disks", func(t *testing.T) {
		s := startOnDisksOf(t, func(cfg *replicate.Config) { cfg.FastTransient = true }, smallDisk, smallDisk, smallDisk)
		s.ok(s.at(0).Declare(s.ctx, bourse.Queue{Name: "q"}))
		s.fill("q", 0)
		s.shrink(0)
		passes(time.Second)
		s.is(s.at(0).Publish(s.ctx, transient("q", 0)), bourse.ErrDiskFull)
	})
}

func TestAnOrderlyStopLosesNoEarlyMessage(t *testing.T) {
	for name, stop := range map[string]func(*earlyStage) error{
		"Close":    func(s *earlyStage) error { return s.b.Close() },
		"Shutdown": func(s *earlyStage) error { return s.b.Shutdown(s.ctx) },
	} {
		simulateCase(t, name+" with a quorum", func(t *testing.T) {
			s := newEarlyStage(t)
			s.declare(bourse.Queue{Name: "own"})
			undo := s.replace(bourse.Queue{Name: "own"})
			s.held.Store(true)
			s.send("q", 100)
			s.send("own", 100)
			undo()
			time.AfterFunc(time.Second, func() { s.held.Store(false) })
			s.ok(stop(s))
			s.requireNumbers(s.peers[0].broker, "q", 100)
			s.requireNumbers(s.peers[0].broker, "own", 100)
		})
		simulateCase(t, name+" without one", func(t *testing.T) {
			s := newEarlyStage(t)
			s.isolate(s.subject)
			s.send("q", 100)
			err := stop(s)
			require.ErrorIs(t, err, bourse.ErrUnknownOutcome)
			require.ErrorContains(t, err, "may not be stored (100)")
			require.True(t, s.log.Has("failed after its confirm") && s.log.Has("count=90"))
		})
	}
}

func TestAFailureAfterTheConfirmIsCountedAndLogged(t *testing.T) {
	for name, fail := range map[string]func(*earlyStage) (why string){
		"the queue is deleted": func(s *earlyStage) string {
			defer s.deleteUnheard(bourse.Queue{Name: "own"})()
			s.send("own", 1)
			return bourse.ErrQueueGone.Error()[len("bourse: "):]
		},
		"the queue has got a limit": func(s *earlyStage) string {
			s.ok(s.b.Publish(s.ctx, bourse.Message{RoutingKey: "own"}))
			defer s.updateUnheard(bourse.Queue{Name: "own", MaxMessages: 1})()
			s.send("own", 1)
			return "full"
		},
	} {
		simulateCase(t, name, func(t *testing.T) {
			s := newEarlyStage(t)
			s.declare(bourse.Queue{Name: "own"})
			why := fail(s)
			until(t, "it is counted and logged", func() bool {
				return s.failed() == 1 && s.log.Has(`failed after its confirm" queue=own id=0`) && s.log.Has(why)
			})
			s.ok(s.b.Close())
		})
	}
}

func (s *earlyStage) updateUnheard(q bourse.Queue) (undo func()) {
	undo = s.deafen()
	s.ok(s.peers[0].broker.Update(s.ctx, q))
	return undo
}

// The message waits for the room that only the read can make.
func TestAReadDoesNotWaitForAnEarlyMessageAtAFullQueue(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newEarlyStage(t)
		undo := s.updateUnheard(bourse.Queue{Name: "q", MaxMessages: 1, Overflow: bourse.Block})
		s.send("q", 3)
		time.AfterFunc(time.Millisecond, undo)
		for i := range 3 {
			until(t, "the next message has room", func() bool {
				d, err := s.b.Get(s.ctx, "q")
				if errors.Is(err, bourse.ErrEmpty) {
					return false
				}
				s.ok(err)
				require.Equal(t, fmt.Sprint(i), d.ID)
				s.ok(d.AckSync(s.ctx))
				return true
			})
		}
	})
}

func TestAReadDoesNotWaitForLaterEarlyMessages(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newEarlyStage(t)
		testkit.NetworkOf(t).Delay(ipOf(s.subject.cfg), ipOf(s.peers[0].cfg), 5*time.Millisecond)
		testkit.NetworkOf(t).Delay(ipOf(s.subject.cfg), ipOf(s.peers[1].cfg), 5*time.Millisecond)
		s.send("q", 1)
		read := begin(func() error {
			_, err := s.b.Mark(s.ctx, "q")
			return err
		})
		for i := 0; len(read) == 0; i++ {
			require.Less(t, i, 500, "the read is starved")
			s.send("q", 1)
			passes(time.Millisecond)
		}
		s.ok(<-read)
	})
}

// A fan-out has one branch for a group without a majority. Only the calls for that queue wait for it, and Close reports it.
func TestAnEarlyMessageHoldsUpNoOtherQueue(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newEarlyStage(t)
		s.declare(bourse.Queue{Name: "lonely", Replicas: 1}, bourse.Binding{Exchange: "both", Queue: "lonely"})
		hosts, others := hostsAndProxies(s.instances, s.nodesOf(s.subject, "lonely"))
		s.subject = others[0]
		s.b = s.subject.broker
		hosts[0].stop()
		s.requireNumbers(s.b, "q", 0)
		m := transient("", 0)
		m.Exchange = "both"
		s.ok(s.b.Publish(s.ctx, m))
		s.requireNumbers(s.b, "q", 1)
		purged, err := s.b.Purge(s.ctx, "r")
		s.ok(errors.Join(err, s.b.Delete(s.ctx, bourse.Queue{Name: "r"})))
		require.Equal(t, "1 1 0", fmt.Sprint(purged, inspect.Stats(t, s.b).Pending, s.failed()), "the last branch is under way")

		ctx, cancel := context.WithTimeout(s.ctx, moment)
		defer cancel()
		require.ErrorIs(t, s.b.Delete(ctx, bourse.Queue{Name: "lonely"}), bourse.ErrNoQuorum)
		until(t, "the log gives up", func() bool { return s.failed() == 1 })
		require.ErrorContains(t, s.b.Close(), "may not be stored (1)")
	})
}
