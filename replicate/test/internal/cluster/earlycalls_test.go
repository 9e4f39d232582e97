package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: no call of a node misses a message that the node has confirmed early. Method: each method of Broker is either listed as having
// nothing to do with such messages, or is called for a queue of its own, to which the message "0" is still on its way.

// earlyCall is the argument of a row of callsAfterEarly.
type earlyCall struct {
	*testing.T
	ctx   context.Context
	b     *bourse.Broker
	queue string
}

func (x earlyCall) job() bourse.Locator { return bourse.Locator{Queue: x.queue, Seq: 1} }

// one returns err, or an error unless the call has counted one message.
func one(count int, err error) error {
	if err == nil && count != 1 {
		return fmt.Errorf("it has found %d messages", count)
	}
	return err
}

func lastOf[T any](_ T, err error) error { return err }

// oneOrStale is for figures, which wait only briefly.
func oneOrStale(q bourse.QueueStats, err error) error {
	if q.Stale {
		return err
	}
	return one(q.Ready, err)
}

func (x earlyCall) figuresIn(s bourse.Stats, err error) (bourse.QueueStats, error) {
	return s.Queues[slices.IndexFunc(s.Queues, func(q bourse.QueueStats) bool { return q.Name == x.queue })], err
}

// callsAfterEarly return an error if they have missed the message. A call that would destroy or refuse it makes it count as failed.
var callsAfterEarly = map[string]func(earlyCall) error{
	"Delete": func(x earlyCall) error { return x.b.Delete(x.ctx, bourse.Queue{Name: x.queue}) },
	"DeleteIf": func(x earlyCall) error {
		if err := x.b.DeleteIf(x.ctx, bourse.DeleteOnly{IfEmpty: true}, bourse.Queue{Name: x.queue}); !errors.Is(err, bourse.ErrNotEmpty) {
			return errors.Join(errors.New("the queue was empty"), err)
		}
		return nil
	},
	"Update": func(x earlyCall) error { return x.b.Update(x.ctx, bourse.Queue{Name: x.queue, MaxBytes: 1}) },
	"Reconcile": func(x earlyCall) error {
		return lastOf(x.b.Reconcile(x.ctx, bourse.ReconcileOptions{}, bourse.Queue{Name: x.queue, MaxBytes: 1}))
	},
	"Purge": func(x earlyCall) error { return one(x.b.Purge(x.ctx, x.queue)) },

	"StatsContext":      func(x earlyCall) error { return oneOrStale(x.figuresIn(x.b.StatsContext(x.ctx))) },
	"QueueStatsContext": func(x earlyCall) error { return oneOrStale(x.b.QueueStatsContext(x.ctx, x.queue)) },
	"CurrentStats": func(x earlyCall) error {
		s, err := x.b.CurrentStats(x.ctx, x.queue)
		return one(s.Ready, err)
	},
	"Backup": func(x earlyCall) error {
		var backup bytes.Buffer
		dir := x.TempDir()
		if err := errors.Join(x.b.Backup(x.ctx, &backup), bourse.Restore(dir, &backup)); err != nil {
			return err
		}
		restored, err := bourse.NewBroker(x.ctx, bourse.Options{Dir: dir})
		if err != nil {
			return err
		}
		return errors.Join(lastOf(restored.Job(x.ctx, x.queue, "0")), restored.Close())
	},

	"Browse": func(x earlyCall) error {
		return one(len(maps.Collect(x.b.Browse(x.ctx, x.queue, bourse.BrowseOptions{}))), nil)
	},
	"Peek": func(x earlyCall) error { return lastOf(x.b.Peek(x.ctx, x.job())) },
	"Job":  func(x earlyCall) error { return lastOf(x.b.Job(x.ctx, x.queue, "0")) },
	"Jobs": func(x earlyCall) error {
		page, err := x.b.Jobs(x.ctx, bourse.JobQuery{Queues: []string{x.queue}})
		return one(len(page.Jobs), err)
	},
	"Mark": func(x earlyCall) error {
		mark, err := x.b.Mark(x.ctx, x.queue)
		return one(int(mark.Seq), err)
	},
	"Arrivals": func(x earlyCall) error {
		a, err := x.b.Arrivals(x.ctx, x.queue, "", 9)
		return one(len(a.Messages), err)
	},
	"Replay": func(x earlyCall) error {
		replayed, err := x.b.Replay(x.ctx, x.queue, bourse.ReplayOptions{})
		return one(replayed.Skipped, err)
	},

	"Cancel":       func(x earlyCall) error { return x.b.Cancel(x.ctx, x.job()) },
	"AbortMessage": func(x earlyCall) error { return x.b.AbortMessage(x.ctx, x.job()) },
	"Abort":        func(x earlyCall) error { return x.b.Abort(x.ctx, x.queue, "0") },
	"Promote":      func(x earlyCall) error { return x.b.Promote(x.ctx, x.job()) },
	"SetPriority":  func(x earlyCall) error { return x.b.SetPriority(x.ctx, x.job(), 0) },
	"Reschedule":   func(x earlyCall) error { return x.b.Reschedule(x.ctx, x.queue, "0", time.Now().Add(time.Hour)) },
	"Edit":         func(x earlyCall) error { return x.b.Edit(x.ctx, x.job(), func(*bourse.Message) error { return nil }) },

	"Get": func(x earlyCall) error { return lastOf(x.b.Get(x.ctx, x.queue)) },
	"WorkOne": func(x earlyCall) error {
		return x.b.WorkOne(x.ctx, x.queue, func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{})
	},
}

// callsWithoutEarly has the other methods, by the reason why they are not called.
var callsWithoutEarly = map[string]string{
	"they read no messages": `Declare CheckContext DeclarationsContext QueueContext ExchangeContext
		DeadLetterQueuesContext Health Clock AwaitRoom Pause Resume PauseSchedule ResumeSchedule RunSchedule Compact
		Disconnect RemoveNode CancelRemoval SetVoters Rebalance PauseMoves PlanRevival Revive ReserveStop`,
	"they concern what is never confirmed early": `InboxContext Status Wait LargestGroups ConfiguredGroups GroupStats
		PauseGroup ResumeGroup SetGroupLimits`,
	"they concern deliveries, which follow a publish at any time": `Subscribe Work WorkQueues StartWork StartWorkQueues
		ConsumersContext ActivityContext EraseJob EraseHistory`,
	"other tests have them": `Publish PublishAsync TryPublish PublishBatch PublishAtomic Enqueue Submit SubmitBatch Shutdown Close`,
}

func TestEveryCallWaitsForEarlyMessages(t *testing.T) {
	names := slices.Sorted(maps.Keys(callsAfterEarly))
	var methods []string
	for name := range methodsOfAPI() {
		if method, ok := strings.CutPrefix(name, "Broker."); ok {
			methods = append(methods, method)
		}
	}
	others := strings.Fields(strings.Join(slices.Collect(maps.Values(callsWithoutEarly)), " "))
	require.ElementsMatch(t, methods, slices.Concat(names, others), "each method is in callsAfterEarly or in callsWithoutEarly")

	var queues []bourse.Declaration
	for _, name := range names {
		queues = append(queues, bourse.Queue{Name: name})
	}
	hold := func(s *earlyStage) func() {
		s.held.Store(true)
		return func() { s.held.Store(false) }
	}
	// Each state holds the messages up until the result is called.
	for state, enter := range map[string]func(*earlyStage) (end func()){
		"a slow group": hold,
		"a proxy":      hold,
		"a slow node": func(s *earlyStage) func() {
			s.leadElsewhere()
			s.declare(queues...)
			undo := s.refuse(s.subject, func(group uint64) bool { return group != 1 })
			return func() { time.AfterFunc(2*time.Second, undo) } // by then the leaders have applied an update or a deletion by themselves
		},
		"replaced queues": func(s *earlyStage) func() {
			time.AfterFunc(time.Millisecond, s.replace(queues...))
			return hold(s)
		},
		"a DeleteIf": func(s *earlyStage) func() { return s.seal(queues...) },
	} {
		simulateSample(t, 3, state, func(t *testing.T) {
			s := newEarlyStage(t, func(c *cluster) {
				if state == "a proxy" {
					c.base.Replicas = 1
					c.base.Groups = 1
				}
			})
			s.declare(queues...)
			time.AfterFunc(moment, enter(s))
			for _, name := range names {
				s.send(name, 1)
			}
			together(len(names), func(i int) {
				if err := callsAfterEarly[names[i]](earlyCall{T: t, ctx: s.ctx, b: s.b, queue: names[i]}); err != nil {
					t.Errorf("%s, %s: %v", state, names[i], err)
				}
			})
			passes(time.Second)
			require.Zero(t, s.failed())
		})
	}
}

// The owner of the exclusive queues is cut off, so a publish to one of them returns only if it is early.
func TestEarlyMessagesForAnAbsentOwner(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newEarlyStage(t)
		owner := s.peers[0]
		s.leadAt(s.subject, func(uint64) bool { return true })
		early := map[string]bool{"plain": true, "drops": true, "drops bytes": true}
		queues := []bourse.Queue{
			{Name: "plain"}, {Name: "drops", MaxMessages: 9, Overflow: bourse.DropHead},
			{Name: "drops bytes", MaxBytes: 9999, Overflow: bourse.DropHead}, {Name: "too large", MaxBytes: 9, Overflow: bourse.DropHead},
			{Name: "rejects", MaxMessages: 9}, {Name: "blocks", MaxMessages: 9, Overflow: bourse.Block},
			{Name: "drops and remembers", MaxMessages: 9, Overflow: bourse.DropHead, Dedup: bourse.Dedup{Window: time.Hour}},
		}
		for _, q := range queues {
			q.Transient = true
			q.Exclusive = true
			s.ok(owner.broker.Declare(s.ctx, q))
		}
		s.ok(owner.broker.Declare(s.ctx, bourse.Binding{Exchange: "both", Queue: "drops"}))
		s.declare(bourse.Queue{Name: "q"})
		s.isolate(owner)
		for _, q := range queues {
			ctx, cancel := context.WithTimeout(s.ctx, moment)
			require.Equal(t, early[q.Name], s.b.Publish(ctx, transient(q.Name, 0)) == nil, q.Name)
			cancel()
		}

		m := transient("", 0)
		m.Exchange = "both"
		s.ok(s.b.Publish(s.ctx, m))
		ctx, cancel := context.WithTimeout(s.ctx, moment)
		defer cancel()
		for _, method := range []string{"Browse", "Backup", "Purge", "Update"} {
			require.NoError(t, callsAfterEarly[method](earlyCall{T: t, ctx: ctx, b: s.b, queue: "r"}), method)
		}
		testkit.NetworkOf(t).Heal()
		s.statsOf(owner, "drops", func(q bourse.QueueStats) bool { return q.Ready == 2 })
	})
}
