package crossing

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// Goal: what a queue promises about several messages still holds after a repair, and the report is true. Method: a record is corrupt, and
// behind it the queue "q" is used. TestCrossing covers single messages.

// behindGap is a broker with the queue "q", whose log is corrupt at some point.
type behindGap struct {
	*host
	b *bourse.Broker
}

// withGap runs f in a bubble. f calls gap, and later repair.
func withGap(t *testing.T, q bourse.Queue, f func(*behindGap)) {
	synctest.Test(t, func(t *testing.T) {
		g := &behindGap{host: &host{T: t, fs: new(storage.MemFS), segmentBytes: 256 << 10}}
		g.b = g.open()
		q.Name = "q"
		g.ok(g.b.Declare(t.Context(), q))
		f(g)
	})
}

func (g *behindGap) ok(err error) {
	g.Helper()
	require.NoError(g, err)
}

func (g *behindGap) gap() { g.markGap(g.b) }

func (g *behindGap) repaired() {
	g.ok(g.b.Publish(g.Context(), bourse.Message{RoutingKey: "victim"})) // its fsync covers the acks
	g.b = g.repair(g.b)
}

func (g *behindGap) publish(m bourse.Message, body string) {
	g.Helper()
	m.RoutingKey = "q"
	m.Body = []byte(body)
	g.ok(g.b.Publish(g.Context(), m))
}

func (g *behindGap) get() *bourse.Delivery {
	g.Helper()
	d, err := g.b.Get(g.Context(), "q")
	g.ok(err)
	return d
}

func (g *behindGap) bodies(queue string) (all []string) {
	held, err := brokertest.Browse(g.b, queue)
	g.ok(err)
	for _, m := range held {
		all = append(all, string(m.Body))
	}
	return all
}

func TestRepairLeavesOneCopyOfAJob(t *testing.T) {
	untilDone, hour := bourse.Dedup{UntilDone: true}, bourse.Dedup{Window: time.Hour}
	with := func(d bourse.Dedup, action bourse.DuplicateAction) bourse.Dedup { d.OnDuplicate = action; return d }
	for name, c := range map[string]struct {
		dedup bourse.Dedup
		// A letter publishes that body. ! is the gap, + an ack, ^ an AckAndPublish of the same job, and ~ 40 minutes.
		script        string
		queue, parked string
	}{
		"duplicates":               {untilDone, "!aaaaaaaa", "a", ""},
		"a job from before":        {untilDone, "a!aaaaaaa", "a", ""},
		"finished runs":            {untilDone, "!a+a+a+a+a", "a", ""},
		"a job that republishes":   {untilDone, "!a^^^", "a", ""},
		"other content, duplicate": {untilDone, "a!bbc", "a", "bc"},
		"other content, new job":   {untilDone, "!a+bc", "b", "ac"},
		"replace":                  {with(untilDone, bourse.ReplaceWaiting), "a!bc", "c", ""},
		"debounce":                 {with(untilDone, bourse.DebounceWaiting), "!abc", "c", ""},
		"bump":                     {with(untilDone, bourse.BumpWaiting), "!aaa", "a", ""},
		"until started":            {bourse.Dedup{UntilStarted: true}, "!aaab", "ab", ""},
		"window":                   {hour, "!aaa", "a", ""},
		"the next window":          {hour, "!a~a~aa", "aa", ""},
		"window, replace":          {with(hour, bourse.ReplaceWaiting), "a!bc", "c", ""},
	} {
		t.Run(name, func(t *testing.T) {
			q := bourse.Queue{Dedup: c.dedup, Status: bourse.StatusMemory{Window: day}, History: bourse.History{Window: day}}
			withGap(t, q, func(g *behindGap) {
				g.play(c.script)
				g.repaired()
				letters := func(queue string) string { return strings.Join(g.bodies(queue), "") }
				require.Equal(g, []string{c.queue, c.parked}, []string{letters("q"), letters(bourse.ParkingQueue)})
				require.Equal(g, len(c.parked), g.report.Parked)
				require.Equal(g, len(c.queue+c.parked)+1, g.report.Messages)
				status, err := g.b.Status(g.Context(), "q", "job")
				g.ok(err)
				require.Equal(g, bourse.JobWaiting, status.State)
				again, err := g.b.Submit(g.Context(), "q", bourse.Message{ID: "job"})
				g.ok(err)
				require.True(g, again.Duplicate, "the job holds its ID")
				g.ok(brokertest.References(g.b))
			})
		})
	}
}

func (g *behindGap) play(script string) {
	for i, step := range script {
		switch step {
		case '!':
			g.gap()
		case '+':
			g.ok(g.get().AckSync(g.Context()))
		case '^':
			d := g.get()
			g.ok(d.AckAndPublish(g.Context(), d.Message))
		case '~':
			time.Sleep(40 * time.Minute)
		default:
			g.publish(bourse.Message{ID: "job", Headers: map[string]any{"traceparent": fmt.Sprint(i)}}, string(step))
		}
	}
}

// runDurable runs the next job of "q" with f.
func (g *behindGap) runDurable(f func(context.Context, *durable.Run) error) {
	handler := durable.Handler(func(ctx context.Context, r *durable.Run, _ struct{}) error { return f(ctx, r) })
	g.ok(handler(g.Context(), struct{}{}, g.get()))
}

func TestRepairKeepsTheCopyThatHasStarted(t *testing.T) {
	withGap(t, bourse.Queue{Dedup: bourse.Dedup{UntilDone: true}, Status: bourse.StatusMemory{Window: day}}, func(g *behindGap) {
		g.play("a")
		g.runDurable(func(ctx context.Context, r *durable.Run) error { return durable.Sleep(ctx, r, "sleep", day) })
		g.gap()
		g.publish(bourse.Message{ID: "other"}, "other")
		g.play("+aa")
		g.repaired()
		require.Equal(g, []string{"other", "a"}, g.bodies("q"))
		require.Equal(g, 1, brokertest.Stats(g, g.b, "q").Suspended)
	})
}

func TestRepairKeepsTheKeyOfAJobThatHasCommittedNothing(t *testing.T) {
	withGap(t, bourse.Queue{}, func(g *behindGap) {
		var keys []string
		noteKey := func(_ context.Context, r *durable.Run) error { keys = append(keys, r.Key("pay")); return nil }
		g.gap()
		g.play("a")
		g.runDurable(noteKey)
		g.repaired()
		g.runDurable(noteKey)
		require.Equal(g, keys[0], keys[1])
	})
}

func TestNoPublishEvictsARepairedBacklog(t *testing.T) {
	dead := bourse.DeadLetter{RoutingKey: "victim"}
	for name, q := range map[string]bourse.Queue{
		"messages":     {MaxMessages: 3, Overflow: bourse.DropHead},
		"strict":       {MaxMessages: 3, Overflow: bourse.DropHead, StrictLimits: true},
		"bytes":        {MaxBytes: 3500, Overflow: bourse.DropHead},
		"strict bytes": {MaxBytes: 3500, Overflow: bourse.DropHead, StrictLimits: true},
		"dead letters": {MaxMessages: 3, Overflow: bourse.DeadLetterHead, DeadLetter: dead},
	} {
		for _, acked := range []int{1, 70} { // within the limit, and beyond both the limit and what an eviction scans
			for _, m := range []bourse.Message{{}, {GroupID: "g"}, {Delay: day}} {
				t.Run(fmt.Sprint(name, acked, m.GroupID, m.Delay), func(t *testing.T) {
					testenv.SkipUnlessSampled(t, 4)
					withGap(t, q, func(g *behindGap) { g.evictBesideRepaired(acked, m) })
				})
			}
		}
	}
}

func (g *behindGap) evictBesideRepaired(acked int, m bourse.Message) {
	body := func(name string) string { return fmt.Sprintf("%-1000s", name) }
	g.gap()
	for range acked {
		g.publish(bourse.Message{GroupID: m.GroupID}, body("old"))
		g.play("+")
	}
	g.publish(m, body("old"))
	g.repaired()
	count := func() (old, all int) {
		bodies := g.bodies("q")
		return len(bodies) - len(slices.DeleteFunc(slices.Clone(bodies), func(b string) bool { return b == body("old") })), len(bodies)
	}
	for _, move := range []func(*bourse.Broker) *bourse.Broker{g.stay, g.crash} {
		for range 12 {
			g.publish(m, body("new"))
		}
		settle()
		g.b = move(g.b)
		old, all := count()
		require.Equal(g, acked+1, old)
		require.Less(g, all-old, 12, "the limit holds for new messages")
	}
}

func TestRepairCountsItsRepeats(t *testing.T) {
	const jobs = 20
	each := func(settle func(*bourse.Delivery) error) func(*behindGap) {
		return func(g *behindGap) {
			for range jobs {
				g.ok(settle(g.get()))
			}
		}
	}
	for name, c := range map[string]struct {
		consume func(*behindGap)
		repeats int
	}{
		"ack":     {each((*bourse.Delivery).Ack), jobs},
		"reject":  {each(func(d *bourse.Delivery) error { return d.Reject("no") }), jobs},
		"nack":    {each(func(d *bourse.Delivery) error { return d.NackAfter(day) }), 0},
		"release": {each(func(d *bourse.Delivery) error { return d.Release(day) }), 0},
		"extend, then ack": {each(func(d *bourse.Delivery) error {
			_ = d.Extend(time.Hour)
			return d.Ack()
		}), jobs},
		"ack up to": {func(g *behindGap) {
			s := brokertest.Consume(g.T, g.b, "q", jobs)
			for i := range jobs - 3 {
				if d := brokertest.Next(g, s); i == 2 {
					g.ok(d.Ack())
				} else if i%8 == 0 {
					g.ok(s.AckUpTo(d.Tag))
				}
			}
		}, jobs - 3},
		"work": {func(g *behindGap) {
			ctx, stop := context.WithTimeout(g.Context(), time.Second)
			defer stop()
			_ = g.b.Work(ctx, "q", func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{Concurrency: 4})
		}, jobs},
	} {
		t.Run(name, func(t *testing.T) {
			withGap(t, bourse.Queue{}, func(g *behindGap) {
				g.gap()
				brokertest.Send(g, g.b, "q", slices.Repeat([]string{"job"}, jobs)...)
				c.consume(g)
				settle()
				before := len(g.bodies("q"))
				g.repaired()
				require.Equal(g, []int{c.repeats, c.repeats}, []int{len(g.bodies("q")) - before, g.report.Repeats})
			})
		})
	}
}

func TestRepairKeepsTheInbox(t *testing.T) {
	withGap(t, bourse.Queue{Inbox: bourse.InboxMemory{Window: day}}, func(g *behindGap) {
		inbox := func() *bourse.Inbox {
			i, err := g.b.InboxContext(g.Context(), "q")
			g.ok(err)
			return i
		}
		g.play("!a")
		g.ok(inbox().Done(g.Context(), g.get()))
		g.repaired()
		seen, err := inbox().Seen(g.Context(), g.get())
		g.ok(err)
		require.True(g, seen)
	})
}

func TestRepairGivesARateNoNewBurst(t *testing.T) {
	withGap(t, bourse.Queue{Rate: bourse.Rate{Deliveries: 2, Per: day}}, func(g *behindGap) {
		g.play("!a+a+a")
		g.repaired()
		_, err := g.b.Get(g.Context(), "q")
		require.ErrorIs(g, err, bourse.ErrHeldBack)
	})
}

func TestRepairKeepsGroupsAndConcurrency(t *testing.T) {
	for _, q := range []bourse.Queue{{}, {Concurrency: 1, GroupConcurrency: bourse.NoLimit}} {
		withGap(t, q, func(g *behindGap) {
			g.gap()
			for _, body := range []string{"1", "2", "3"} {
				g.publish(bourse.Message{GroupID: "g"}, body)
			}
			g.play("+")
			g.repaired()
			require.Equal(g, "1", string(g.get().Body))
			_, err := g.b.Get(g.Context(), "q")
			require.Error(g, err)
		})
	}
}

func TestRepairIssuesNoNumberTwice(t *testing.T) {
	withGap(t, bourse.Queue{}, func(g *behindGap) {
		epoch := func() uint64 {
			brokertest.Send(g, g.b, "single", "job")
			s := brokertest.Consume(g.T, g.b, "single", 1)
			defer s.Close()
			return brokertest.Next(g, s).Epoch()
		}
		kept := nextSeq(g.T, g.b, bourse.Message{})
		g.gap()
		lost := browseSince(g.T, g.b, "victim", bourse.Mark{})[0]
		g.ok(g.b.Declare(g.Context(), bourse.Queue{Name: "single", SingleActiveConsumer: true}))
		before := epoch()
		g.repaired()
		require.ErrorIs(g, g.b.Cancel(g.Context(), lost), bourse.ErrNotFound, "the next message has not taken its number")
		g.ok(g.b.Cancel(g.Context(), kept))
		require.Greater(g, epoch(), before)
	})
}
