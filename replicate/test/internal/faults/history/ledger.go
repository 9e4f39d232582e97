package history

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Promise says what may become of a confirmed message that a Ledger follows. It is the Text of its Sends event.
type Promise string

// The promises. Any message for an exclusive queue may also be lost with that queue.
const (
	// Plain messages are safe in a replicated queue. For an exclusive queue they may be lost with the node of their publisher.
	Plain Promise = "plain"
	// Fast messages are transient, and may be lost with the node of their publisher.
	Fast Promise = "fast"
	// DeadLetter messages have no order and no publisher to be lost with. They may come twice if either queue is exclusive.
	DeadLetter Promise = "dead-letter"
)

// noticeLimit is how soon an exclusive queue must end once it has delivered past a gap.
const noticeLimit = 2 * time.Second

// Ledger follows transient messages, and all messages for exclusive queues. What a crash excuses depends on its moment, so a ledger is
// settled after each fault. It takes the events of different processes in any order.
type Ledger struct {
	found    Result
	queues   map[string]*inbox
	messages map[string]*posting // by name
	pending  []*posting          // confirmed, and not settled yet
	notFound []Event             // the publishes that have not found an exclusive queue, until that has ended
	closes   map[int]bool        // by process: whether its shutdown has reported lost messages
	ends     map[int]time.Time   // by process
	moves    map[int][]time.Time // by process: when that client may have changed its server
	servers  map[int][]int       // by client: the processes to which it has connected
	runsOn   map[netip.Addr]int  // the last process of each machine
	revivals [][2]time.Time      // from the loss of a majority until its queues were revived
}

// posting is one publish.
type posting struct {
	sends     Event
	confirmed time.Time
}

// inbox is a queue with one reader.
type inbox struct {
	listens  Event // zero but for the name of the exchange if the queue is replicated
	ended    time.Time
	byStream map[string][]Event // what was heard, in that order
}

func (q *inbox) exclusive() bool { return q.listens.Kind == Listens }

// The replicated queue that a Ledger follows, and the exchange to which it is bound.
const (
	Archive = "archive"
	Notices = "notices"
)

// NewLedger returns an empty ledger.
func NewLedger() *Ledger {
	return &Ledger{
		queues:   map[string]*inbox{Archive: {listens: Event{Name: Notices}, byStream: map[string][]Event{}}},
		messages: map[string]*posting{}, closes: map[int]bool{}, ends: map[int]time.Time{}, moves: map[int][]time.Time{},
		servers: map[int][]int{}, runsOn: map[netip.Addr]int{},
	}
}

// checkLedger settles a ledger whenever the director has.
func checkLedger(r *Result, events []Event) {
	l := NewLedger()
	for _, e := range events {
		l.Add(e)
		if e.Kind == Settled {
			r.Findings = append(r.Findings, l.Settle(e.began())...)
		}
	}
	r.Findings = append(r.Findings, l.found.Findings...)
	r.Arrivals = l.found.Arrivals
}

// Add takes the next event.
func (l *Ledger) Add(e Event) {
	switch e.Kind {
	case Sends:
		l.messages[e.Name] = &posting{sends: e}
	case Sent:
		l.messages[e.Name].confirmed = e.At
		l.pending = append(l.pending, l.messages[e.Name])
	case NotSent:
		if e.Queue != "" {
			l.notFound = append(l.notFound, e)
		}
	case Listens:
		l.queues[e.Queue] = &inbox{listens: e, byStream: map[string][]Event{}}
	case Heard:
		l.hear(e)
	case Deaf:
		l.end(l.queues[e.Queue], e.At)
	case Reconnects:
		l.moves[e.Process] = append(l.moves[e.Process], e.At)
	case Runs:
		l.runsOn[e.IP] = e.Process
	case Connects:
		l.servers[e.Process] = append(l.servers[e.Process], l.runsOn[e.To])
	case Revived:
		l.revivals = append(l.revivals, [2]time.Time{e.began(), e.At})
	case Closed:
		l.closes[e.Process] = strings.Contains(e.Text, "transient")
	case Ended:
		l.ends[e.Process] = e.At
		for _, q := range l.queues {
			if q.exclusive() && q.listens.Process == e.Process {
				l.end(q, e.At)
			}
		}
	}
}

func (l *Ledger) duringRevival(m *posting) bool {
	return slices.ContainsFunc(l.revivals, func(r [2]time.Time) bool { return !m.confirmed.Before(r[0]) && !m.sends.At.After(r[1]) })
}

func (l *Ledger) end(q *inbox, at time.Time) {
	if q.ended.IsZero() {
		q.ended = at
	}
}

// hear ignores a redelivery, which is not a second copy.
func (l *Ledger) hear(e Event) {
	q := l.queues[e.Queue]
	stream, _ := splitName(e.Name)
	if e.Count <= 1 || !slices.ContainsFunc(q.byStream[stream], func(before Event) bool { return before.Name == e.Name }) {
		q.byStream[stream] = append(q.byStream[stream], e)
	}
}

// splitName returns the publishing goroutine of a message, and its rising number there.
func splitName(name string) (stream string, number int) {
	dot := strings.LastIndexByte(name, '.')
	number, _ = strconv.Atoi(name[dot+1:])
	return name[:max(dot, 0)], number
}

// Listening returns the number of the exclusive queues that a process reads now.
func (l *Ledger) Listening(process int) (n int) {
	for _, q := range l.queues {
		if q.exclusive() && q.listens.Process == process && q.ended.IsZero() {
			n++
		}
	}
	return n
}

// Settle judges the messages that were confirmed before a moment. It returns the findings that an arrival or the end of a queue can still
// remove. Call it again until there are none, or their time is up.
func (l *Ledger) Settle(before time.Time) (owed []Finding) {
	names := slices.Sorted(maps.Keys(l.queues))
	var open Result
	l.pending = slices.DeleteFunc(l.pending, func(m *posting) bool {
		if !m.confirmed.Before(before) {
			return false
		}
		var owing Result
		for _, name := range names {
			if m.reaches(name, l.queues[name]) {
				l.judge(&owing, m, name)
			}
		}
		open.Findings = append(open.Findings, owing.Findings...)
		return len(owing.Findings) == 0
	})
	l.settleNotFound(&open, before)
	return open.Findings
}

// settleNotFound demands the end of each exclusive queue that a publish has not found. Its reader may learn of that end later.
func (l *Ledger) settleNotFound(owing *Result, before time.Time) {
	l.notFound = slices.DeleteFunc(l.notFound, func(e Event) bool {
		q := l.queues[e.Queue]
		ended := q != nil && !q.ended.IsZero()
		if !ended && e.At.Before(before) {
			owing.wrongf(52, e, "has not found its queue, which has lived on")
		}
		return ended
	})
}

// reaches reports whether a message is routed to a queue for certain.
func (m *posting) reaches(name string, q *inbox) bool {
	bound := m.sends.Queue == q.listens.Name && m.sends.At.After(q.listens.At)
	return m.sends.Queue == name || bound && (q.ended.IsZero() || m.sends.At.Before(q.ended))
}

// judge looks for a message in a queue.
func (l *Ledger) judge(owing *Result, m *posting, queue string) {
	q := l.queues[queue]
	stream, number := splitName(m.sends.Name)
	var copies []Event
	var overtaker Event // the first later message that came before any copy
	for _, e := range q.byStream[stream] {
		_, n := splitName(e.Name)
		if n == number {
			copies = append(copies, e)
		}
		if n > number && len(copies) == 0 && overtaker.Kind == "" && l.precedes(m, l.messages[e.Name]) {
			overtaker = e
		}
	}
	about := m.sends
	about.Queue = queue
	mayRepeat := Promise(m.sends.Text) == DeadLetter && (q.exclusive() || m.sends.Call != "")
	switch {
	case len(copies) > 1 && !mayRepeat:
		l.found.wrongf(54, about, "has come %d times", len(copies))
	case len(copies) > 0 && overtaker.Kind != "":
		l.found.wrongf(54, about, "has come behind %s", overtaker.Name)
	case len(copies) > 0:
		l.found.Arrivals++
	case l.excused(m, q, overtaker):
	case q.exclusive():
		owing.wrongf(52, about, "was confirmed and is missing, and the queue of member %d has lived on%s", q.listens.Member, past(overtaker))
	default:
		owing.wrongf(53, about, "was confirmed, and is lost%s", past(overtaker))
	}
}

// precedes reports whether a message must arrive before a later one of its stream. Transient messages of a client do so only while it
// keeps its server. later is nil if its events have not been read yet.
func (l *Ledger) precedes(m, later *posting) bool {
	if promise := Promise(m.sends.Text); promise != Fast {
		return promise == Plain
	}
	return !slices.ContainsFunc(l.moves[m.sends.Process], func(at time.Time) bool {
		return !at.Before(m.sends.At) && (later == nil || later.confirmed.IsZero() || !at.After(later.confirmed))
	})
}

func past(overtaker Event) string {
	if overtaker.Kind == "" {
		return ""
	}
	return fmt.Sprint("; ", overtaker.Name, " has come")
}

// excused reports whether a message may be missing from a queue.
func (l *Ledger) excused(m *posting, q *inbox, overtaker Event) bool {
	gap := overtaker.Kind != ""
	promise := Promise(m.sends.Text)
	reported, closed := l.closes[m.sends.Process]
	switch source := l.queues[m.sends.Call]; {
	case !q.ended.IsZero() && (!gap || q.ended.Sub(overtaker.At) <= noticeLimit):
		return true
	case source != nil:
		return !source.ended.IsZero()
	case promise == DeadLetter || promise == Plain && !q.exclusive():
		return false
	case !q.exclusive() && l.duringRevival(m):
		return true
	case m.sends.Count == ByClient:
		return slices.ContainsFunc(l.servers[m.sends.Process], func(server int) bool {
			reported, closed := l.closes[server]
			return l.ends[server].After(m.sends.At) && (reported || !closed)
		})
	case closed:
		return reported
	}
	return !l.ends[m.sends.Process].IsZero() && !gap // messages keep their order, so a crash loses only the last ones
}
