package boursetest

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse"
)

// history records the messages that have been seen in a queue.
type history struct {
	all        []*bourse.Browsed // in order of arrival
	indexes    map[string]int    // index in all, by sequence number and ID
	mark       bourse.Mark       // the messages before this mark have been read
	enqueued   uint64            // QueueStats.Enqueued when mark was taken
	duplicates uint64            // QueueStats.Duplicates at that time; a duplicate may replace a message
}

// updateHistory adds the new messages of every queue to its history.
func (b *Broker) updateHistory() {
	b.t.Helper()
	b.settle()
	for _, s := range b.allStats().Queues {
		if h := b.history[s.Name]; h == nil || h.enqueued != s.Enqueued || h.duplicates != s.Duplicates {
			b.updateQueueHistory(&s, h != nil && h.duplicates != s.Duplicates)
		}
	}
}

// updateQueueHistory updates the history of one queue. If again is set, it also reads the known messages again, since they may have
// changed.
func (b *Broker) updateQueueHistory(s *bourse.QueueStats, again bool) *history {
	b.t.Helper()
	h := b.history[s.Name]
	if h == nil || s.Enqueued < h.enqueued { // the queue is new, or was deleted and declared again
		h = &history{indexes: map[string]int{}}
		b.history[s.Name] = h
	}
	opts := bourse.BrowseOptions{Since: h.mark}
	if again {
		opts.Since = bourse.Mark{}
	}
	var err error
	h.mark, err = b.Mark(b.ctx, s.Name)
	b.check(err)
	found := b.browse(s.Name, opts)
	slices.SortStableFunc(found, func(x, y *bourse.Browsed) int {
		return cmp.Or(x.EnqueuedAt.Compare(y.EnqueuedAt), cmp.Compare(x.Seq, y.Seq))
	})
	for _, m := range found {
		identity := fmt.Sprint(m.Seq, " ", m.ID)
		if i, known := h.indexes[identity]; known {
			h.all[i] = m
		} else {
			h.indexes[identity] = len(h.all)
			h.all = append(h.all, m)
			b.warnOfSystemTime(s.Name, &m.Message)
		}
	}
	h.enqueued = s.Enqueued
	h.duplicates = s.Duplicates
	return h
}

// Published returns the messages that have entered a queue, in order of arrival: those still in it, and those that RunAll and RunFor have
// processed. It includes dead letters and messages from schedules, but not duplicates that Queue.Dedup dropped. In a queue with Shards
// the order holds per key. Transient and durable messages that arrived at the same Clock time may be reordered.
//
// The package inspects the queues before each job and in each of its calls, so it misses a message that is cancelled, purged or expires
// between two inspections. The test fails if one of its own consumers has acked messages before they were seen.
func (b *Broker) Published(queue string) []bourse.Message {
	b.t.Helper()
	b.updateHistory()
	s := b.stats(queue)
	h := b.updateQueueHistory(&s, true)
	if unseen := s.Enqueued - uint64(len(h.all)); unseen > s.Cancelled+s.Purged+s.Dead && s.Acked > 0 {
		b.t.Fatalf("boursetest: %d messages of %q were consumed before they could be seen: use Handle and RunAll in place of Work",
			unseen, queue)
	}
	var all []bourse.Message
	for _, m := range h.all {
		all = append(all, clone(m.Message))
	}
	return all
}

// Published returns the arguments of the jobs of kind k in Broker.Published(k.Queue). For a kind that publishes to an exchange, pass a
// copy with Queue set.
func Published[T any](b *Broker, k bourse.Kind[T]) []T {
	b.t.Helper()
	var all []T
	for _, m := range b.Published(k.Queue) {
		if m.Kind() == k.Name {
			v, err := k.Decode(m)
			if err != nil {
				b.t.Fatalf("boursetest: %v, in %s", err, describe(&m))
			}
			all = append(all, v)
		}
	}
	return all
}

// RequirePublished fails the test unless the published jobs of kind k have exactly these arguments, in this order. Arguments are compared
// after a round trip through the kind's Codec, so the monotonic reading of a time.Time makes no difference.
func RequirePublished[T any](b *Broker, k bourse.Kind[T], want ...T) {
	b.t.Helper()
	got := Published(b, k)
	if !slices.EqualFunc(got, want, func(got, want T) bool {
		m, err := k.Message(want)
		b.check(err)
		want, err = k.Decode(m)
		b.check(err)
		return reflect.DeepEqual(got, want)
	}) {
		show := func(v T) string { return fmt.Sprintf("%+v", v) }
		b.t.Fatalf("boursetest: jobs of the kind %q in %q\nwant:%s\ngot:%s%s",
			k.Name, k.Queue, lines(want, show), lines(got, show), b.seen())
	}
}

// RequirePublished fails the test unless the messages from Published have exactly these bodies, in this order.
func (b *Broker) RequirePublished(queue string, bodies ...string) {
	b.t.Helper()
	var got []string
	for _, m := range b.Published(queue) {
		got = append(got, string(m.Body))
	}
	if !slices.Equal(got, bodies) {
		show := func(body string) string { return fmt.Sprintf("%.200q", body) }
		b.t.Fatalf("boursetest: bodies in %q\nwant:%s\ngot:%s%s", queue, lines(bodies, show), lines(got, show), b.seen())
	}
}

// RequireEmpty fails the test if any of the queues holds a message, in any state. Without arguments it checks all queues, including
// dead-letter queues.
func (b *Broker) RequireEmpty(queues ...string) {
	b.t.Helper()
	b.updateHistory()
	for _, queue := range queues {
		b.stats(queue)
	}
	if text := b.contents(queues); text != "" {
		b.t.Fatalf("boursetest: queues are not empty%s", text)
	}
}

// contents lists the messages in the named queues, or in all queues if none is named. It returns "" if there are no messages.
func (b *Broker) contents(queues []string) (text string) {
	b.t.Helper()
	for _, s := range b.allStats().Queues {
		if messageCount(&s) > 0 && (len(queues) == 0 || slices.Contains(queues, s.Name)) {
			text += fmt.Sprintf("\n%q holds:%s", s.Name, lines(b.browse(s.Name, bourse.BrowseOptions{}), describeMessage))
		}
	}
	return text
}

// seen lists what was published to any queue, since a message that is missing from one queue has often gone to another.
func (b *Broker) seen() (text string) {
	for _, queue := range slices.Sorted(maps.Keys(b.history)) {
		if all := b.history[queue].all; len(all) > 0 {
			text += fmt.Sprintf("\npublished to %q:%s", queue, lines(all, func(m *bourse.Browsed) string { return describe(&m.Message) }))
		}
	}
	if n := b.allStats().Unroutable; n > 0 {
		text += fmt.Sprintf("\ndropped as unroutable: %d", n)
	}
	return text
}

// lines formats the first 20 elements of all, one on each line.
func lines[T any](all []T, show func(T) string) string {
	const most = 20
	if len(all) == 0 {
		return " nothing"
	}
	var text strings.Builder
	for _, v := range all[:min(len(all), most)] {
		text.WriteString("\n\t" + show(v))
	}
	if len(all) > most {
		fmt.Fprintf(&text, "\n\tand %d more", len(all)-most)
	}
	return text.String()
}

func describe(m *bourse.Message) string {
	if kind := m.Kind(); kind != "" {
		return fmt.Sprintf("%#.200q of the kind %.255q", m.Body, kind)
	}
	return fmt.Sprintf("%#.200q", m.Body)
}

func describeMessage(m *bourse.Browsed) string {
	text := describe(&m.Message) + ", " + m.State.String()
	if m.State == bourse.StateDelayed {
		text += " until " + timeText(m.ReadyAt)
	}
	if m.Failures > 0 {
		text += fmt.Sprintf(", failures: %d", m.Failures)
	}
	if len(m.Deaths) > 0 {
		d := m.Deaths[0]
		text += fmt.Sprintf(", died in %q (%s): %q", d.Queue, d.Reason, d.Note)
	}
	return text
}

func timeText(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05.999") }
