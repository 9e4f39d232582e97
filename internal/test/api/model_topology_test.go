package api_test

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// The topology of the reference: what is declared, and which queues a message goes to. What queues do is in
// model_reference_test.go.

func sameBindings(a, b bourse.Binding) bool { return fmt.Sprintf("%#v", a) == fmt.Sprintf("%#v", b) }

func (r *reference) declare(ds []bourse.Declaration) error {
	for _, d := range ds {
		switch d := d.(type) {
		case bourse.Exchange:
			if have, ok := r.exchanges[d.Name]; ok && have != d {
				return bourse.ErrPrecondition
			}
			r.exchanges[d.Name] = d
		case bourse.Queue:
			if have := r.queue(d.Name); have == nil {
				r.addQueue(d)
			} else if !reflect.DeepEqual(have.Queue, withDefaults(d)) {
				return bourse.ErrPrecondition
			}
		case bourse.Schedule:
			return r.declareSchedule(d)
		case bourse.Binding:
			if _, ok := r.exchanges[d.Exchange]; !ok {
				return bourse.ErrNoExchange
			}
			if d.Queue != "" && r.queue(d.Queue) == nil {
				return bourse.ErrNotFound
			}
			if _, ok := r.exchanges[d.Destination]; d.Destination != "" && !ok {
				return bourse.ErrNoExchange
			}
			if d.Exchange == "hash" && d.Weight == 0 {
				d.Weight = 1
			}
			if !slices.ContainsFunc(r.bindings, func(b bourse.Binding) bool { return sameBindings(b, d) }) {
				r.bindings = append(r.bindings, d)
			}
		}
	}
	return nil
}

func (r *reference) update(d bourse.Queue) error {
	q := r.queue(d.Name)
	if q == nil {
		return bourse.ErrNotFound
	}
	if q.SingleActiveConsumer != d.SingleActiveConsumer {
		return bourse.ErrPrecondition
	}
	was := q.Queue
	if was.Transient != d.Transient {
		return bourse.ErrPrecondition
	}
	q.Queue = withDefaults(d)
	q.rerate(was.Rate, r.clock.Now())
	if was.GroupRate != q.GroupRate {
		q.groupRates = nil
		q.throttled = nil
	}
	q.rememberAnew(r.clock.Now())
	q.redefinedInbox(r.clock.Now())
	all := slices.Concat(q.ready, q.delayed)
	for _, l := range q.deliveries {
		all = append(all, l.refEntry)
	}
	for _, e := range all {
		e.level = min(e.level, q.Priorities-1)
	}
	q.mergeTurns()
	r.dispatch(q)
	return nil
}

func (r *reference) remove(only bourse.DeleteOnly, d bourse.Declaration) error {
	unbind := func(is func(bourse.Binding) bool) { r.bindings = slices.DeleteFunc(r.bindings, is) }
	switch d := d.(type) {
	case bourse.Exchange:
		if only.IfUnused && slices.ContainsFunc(r.bindings, func(b bourse.Binding) bool { return b.Exchange == d.Name }) {
			return bourse.ErrInUse
		}
		delete(r.exchanges, d.Name)
		unbind(func(b bourse.Binding) bool { return b.Exchange == d.Name || b.Destination == d.Name })
	case bourse.Queue:
		q := r.queue(d.Name)
		if q == nil {
			return nil
		}
		st := q.stats(r.clock.Now())
		if only.IfUnused && st.Consumers > 0 {
			return bourse.ErrInUse
		}
		if only.IfEmpty && st.Ready+st.Unacked+st.Delayed > 0 {
			return bourse.ErrNotEmpty
		}
		r.forget(q)
	case bourse.Schedule:
		r.schedules = slices.DeleteFunc(r.schedules, func(s *refSchedule) bool { return s.Name == d.Name })
	case bourse.Binding:
		if d.Exchange == "hash" && d.Weight == 0 {
			d.Weight = 1
		}
		unbind(func(b bourse.Binding) bool { return sameBindings(b, d) })
	}
	return nil
}

// forget removes a queue and what leads to it.
func (r *reference) forget(q *refQueue) {
	for _, c := range q.attached {
		c.ended = bourse.ErrQueueGone
		c.buffer = nil
	}
	r.queues = slices.DeleteFunc(r.queues, func(o *refQueue) bool { return o == q })
	r.bindings = slices.DeleteFunc(r.bindings, func(b bourse.Binding) bool { return b.Queue == q.Name })
	for _, w := range q.line {
		r.partDone(w.p)
	}
}

// route returns the queues of a message, except for the hash exchange, whose choice is not predicted.
func (r *reference) route(exchange, key string, headers map[string]any) (routed []*refQueue, err error) {
	found := map[string]bool{}
	if exchange == "" {
		found[key] = true
	} else if _, ok := r.exchanges[exchange]; !ok {
		return nil, bourse.ErrNoExchange
	} else {
		r.visit(exchange, key, headers, map[string]bool{}, found)
	}
	for _, q := range r.queues {
		if found[q.Name] {
			routed = append(routed, q)
		}
	}
	return routed, nil
}

// visit routes through an exchange that has not been visited yet, and reports whether the message reached a queue.
func (r *reference) visit(exchange, key string, headers map[string]any, asked, found map[string]bool) bool {
	ex, ok := r.exchanges[exchange]
	if routed, again := asked[exchange]; again || !ok {
		return routed
	}
	routed := false
	for _, b := range r.bindings {
		if b.Exchange != exchange || !binds(ex.Kind, b, key, headers) {
			continue
		}
		if b.Queue != "" {
			found[b.Queue] = true
			routed = true
		} else if r.visit(b.Destination, key, headers, asked, found) {
			routed = true
		}
	}
	if !routed && ex.Alternate != "" {
		routed = r.visit(ex.Alternate, key, headers, asked, found)
	}
	asked[exchange] = routed
	return routed
}

func binds(kind bourse.ExchangeKind, b bourse.Binding, key string, headers map[string]any) bool {
	switch kind {
	case bourse.Direct:
		return b.Key == key
	case bourse.Fanout:
		return true
	case bourse.Topic:
		return topicMatch(refWords(b.Key), refWords(key))
	case bourse.HeadersMatch:
		return headersMatch(b.Headers, headers)
	}
	return false
}

func refWords(s string) []string {
	if s == "" {
		return nil
	}
	return strings.Split(s, ".")
}

func topicMatch(pattern, words []string) bool {
	switch {
	case len(pattern) == 0:
		return len(words) == 0
	case pattern[0] == "#":
		return topicMatch(pattern[1:], words) || len(words) > 0 && topicMatch(pattern, words[1:])
	case len(words) == 0:
		return false
	}
	return (pattern[0] == "*" || pattern[0] == words[0]) && topicMatch(pattern[1:], words[1:])
}

func headersMatch(criteria, headers map[string]any) bool {
	mode, _ := criteria["x-match"].(string)
	all, hits := 0, 0
	for name, want := range criteria {
		if name == "x-match" || strings.HasPrefix(name, "x-") && !strings.HasSuffix(mode, "-with-x") {
			continue
		}
		all++
		if have, ok := headers[name]; ok && (want == nil || number(want) == number(have)) {
			hits++
		}
	}
	if strings.HasPrefix(mode, "any") {
		return hits > 0
	}
	return hits == all
}

// number makes numbers compare by value. A delivery that is published again carries its integers as int64.
func number(v any) any {
	switch n := v.(type) {
	case int:
		return float64(n)
	case int64:
		return float64(n)
	}
	return v
}

// shares is the queues that the hash exchange may choose.
func (r *reference) shares() (names []string) {
	for _, q := range r.queues {
		bound, drained := false, false
		for _, b := range r.bindings {
			if b.Exchange == "hash" && b.Queue == q.Name {
				bound = true
				drained = drained || b.Weight < 0
			}
		}
		if bound && !drained {
			names = append(names, q.Name)
		}
	}
	return names
}

// hashBindings identifies the bindings of the hash exchange. When they change, it may choose other queues.
func (r *reference) hashBindings() (all []string) {
	for _, b := range r.bindings {
		if b.Exchange == "hash" {
			all = append(all, fmt.Sprint(b.Queue, b.Weight))
		}
	}
	slices.Sort(all)
	return all
}

// Goal: model_test.go covers browsing messages and changing them in place. Method: the reference searches its slices linearly, and Browse
// is compared with their whole contents.

// refSeen is a message as Browse should give it.
type refSeen struct {
	*refEntry
	state    bourse.State
	delivery *refDelivery
}

// browse is all messages of q in the order of Browse; the unacked are by number.
func (q *refQueue) browse() (all []refSeen) {
	for _, e := range q.ready {
		all = append(all, refSeen{e, bourse.StateReady, nil})
	}
	for _, e := range q.delayed {
		all = append(all, refSeen{e, bourse.StateDelayed, nil})
	}
	for _, l := range q.deliveries {
		all = append(all, refSeen{l.refEntry, bourse.StateUnacked, l})
	}
	slices.SortFunc(all, func(a, b refSeen) int {
		order := cmp.Compare(a.state, b.state)
		if order == 0 && a.state == bourse.StateReady {
			order = cmp.Compare(b.level, a.level)
		}
		if order == 0 && a.state == bourse.StateDelayed {
			order = a.readyAt.Compare(b.readyAt)
		}
		if order == 0 && a.state == bourse.StateUnacked {
			order = cmp.Compare(a.number, b.number)
		}
		return cmp.Or(order, cmp.Compare(a.seq, b.seq))
	})
	return all
}

func (q *refQueue) find(seq uint64) *refSeen {
	for _, s := range q.browse() {
		if s.number == seq {
			return &s
		}
	}
	return nil
}

func (q *refQueue) takeOut(e *refEntry) {
	same := func(o *refEntry) bool { return o == e }
	q.ready = slices.DeleteFunc(q.ready, same)
	q.delayed = slices.DeleteFunc(q.delayed, same)
}

// withdraw ends an unacked delivery without its consumer.
func (q *refQueue) withdraw(l *refDelivery) {
	q.back(l)
	if c := l.consumer; l.tag > c.handed {
		c.buffer = slices.DeleteFunc(c.buffer, func(o *refDelivery) bool { return o == l })
	} else {
		c.stale[l.tag] = true
	}
}

func (r *reference) cancel(q *refQueue, seq uint64) error {
	s := q.find(seq)
	if s == nil {
		return bourse.ErrNotFound
	}
	if s.delivery != nil {
		q.withdraw(s.delivery)
	}
	q.takeOut(s.refEntry)
	q.count.Cancelled++
	if s.delivery != nil && s.group != "" {
		q.holds = append(q.holds, s.delivery)
	}
	r.dispatch(q)
	if l := s.delivery; l != nil && l.tag > l.consumer.handed {
		r.tooLate(l.consumer, l.tag)
	}
	return nil
}

// change does what act says to a message that waits.
func (r *reference) change(q *refQueue, seq uint64, act func(e *refEntry)) error {
	s := q.find(seq)
	switch {
	case s == nil:
		return bourse.ErrNotFound
	case s.delivery != nil:
		return bourse.ErrNotWaiting
	}
	act(s.refEntry)
	r.dispatch(q)
	return nil
}

func (r *reference) replay(q *refQueue, limit int, ids []string) (done bourse.Replayed) {
	missing := slices.Clone(ids)
	for _, s := range q.browse() {
		if limit > 0 && done.Moved == limit {
			return done
		}
		if s.delivery != nil || ids != nil && !slices.Contains(ids, s.m.ID) {
			continue
		}
		missing = slices.DeleteFunc(missing, func(id string) bool { return id == s.m.ID })
		if len(s.m.deaths) == 0 {
			done.Skipped++
			continue
		}
		target := r.queue(s.m.deaths[0].Queue)
		if target == nil {
			done.Failed++
			continue
		}
		ready, delayed := slices.Clone(q.ready), slices.Clone(q.delayed)
		q.takeOut(s.refEntry)
		if target.hasDuplicate(s.m, r.clock.Now()) || !target.takesAgain(s.m) {
			q.ready = ready
			q.delayed = delayed
			done.Failed++
			continue
		}
		q.count.Replayed++
		m := *s.m
		m.Exchange = m.deaths[0].Exchange
		m.RoutingKey = m.deaths[0].RoutingKey
		m.DeliverAt = time.Time{}
		q.inHand = s.refEntry
		target.replaying = &m
		r.enqueue(&m, []*refQueue{target})
		target.replaying = nil
		q.inHand = nil
		done.Moved++
	}
	if limit == 0 || done.Moved < limit {
		done.Failed += len(missing)
	}
	return done
}

// find looks for a message by its ID. Of several unacked messages with that ID, the broker may return any.
func (s *sequence) find(q *refQueue) {
	id := one(s.t, "id", []string{"x", "y", "z"})
	got, err := inspect.Find(ctx, s.b, q.Name, id)
	all := q.browse()
	i := slices.IndexFunc(all, func(m refSeen) bool { return m.m.ID == id })
	if i < 0 {
		require.ErrorIs(s.t, err, bourse.ErrNotFound)
		return
	}
	require.NoError(s.t, err)
	require.Equal(s.t, id, got.ID)
	require.Equal(s.t, all[i].state, got.State)
	require.True(s.t, got.Seq == all[i].number || all[i].delivery != nil)
}

// amend draws a message, in any state or already gone, and an operation on it.
func (s *sequence) amend() {
	barrier(s.t, s.b, s.clock)
	s.ref.rests()
	name := one(s.t, "queue", somewhere)
	q := s.ref.queue(name)
	if q == nil {
		s.same(s.b.Cancel(ctx, bourse.Locator{Queue: name, Seq: 1}), bourse.ErrNotFound, "cancel in %s", name)
		return
	}
	s.find(q)
	l := bourse.Locator{Queue: name, Seq: uint64(rapid.IntRange(0, int(q.seq)+1).Draw(s.t, "seq"))}
	for _, m := range s.browse(q) {
		if m.Seq == l.Seq && rapid.Bool().Draw(s.t, "found by looking") {
			l = m.Locator
		}
	}
	what := rapid.IntRange(0, 4).Draw(s.t, "what")
	if what == 1 && len(q.delayed) > 0 {
		l = bourse.Locator{Queue: name, Seq: q.delayed[rapid.IntRange(0, len(q.delayed)-1).Draw(s.t, "delayed")].number}
	}
	switch what {
	case 0:
		s.same(s.b.Cancel(ctx, l), s.ref.cancel(q, l.Seq), "cancel %+v", l)
	case 1:
		promote := func(e *refEntry) {
			if slices.Contains(q.delayed, e) {
				q.awake(e, s.clock.Now())
			}
		}
		want := s.refusalOfDeadLetter(l)
		if want == nil {
			want = s.ref.change(q, l.Seq, promote)
		}
		s.same(s.b.Promote(ctx, l), want, "promote %+v", l)
	case 2:
		p := uint8(rapid.IntRange(0, 12).Draw(s.t, "priority"))
		set := func(e *refEntry) { e.level = min(int(p), q.Priorities-1) }
		want := s.ref.change(q, l.Seq, set)
		if q.Priorities == 1 {
			want = cmp.Or(s.refusalOfDeadLetter(l), want)
		}
		s.same(s.b.SetPriority(ctx, l, p), want, "set the priority of %+v", l)
	case 3:
		body := []byte(fmt.Sprint("edit ", l.Seq))
		edit := func(e *refEntry) {
			m := *e.m // its other queues keep theirs
			m.Body = body
			e.m = &m
		}
		if e := q.find(l.Seq); e != nil && q.MaxBytes > 0 && len(e.m.Body) < largeBody {
			body = e.m.Body // whether it grows would depend on more than the reference knows
		}
		err := s.b.Edit(ctx, l, func(m *bourse.Message) error { m.Body = body; return nil })
		s.same(err, s.ref.change(q, l.Seq, edit), "edit %+v", l)
	case 4:
		limit := rapid.IntRange(0, 3).Draw(s.t, "limit")
		ids := one(s.t, "ids", [][]string{nil, nil, nil, {}, {"x"}, {"x", "y", "z"}})
		got, err := s.b.Replay(ctx, name, bourse.ReplayOptions{Limit: limit, IDs: ids})
		require.NoError(s.t, err)
		require.Len(s.t, got.Failures, got.Failed)
		got.Failures = nil
		require.Equal(s.t, s.ref.replay(q, limit, ids), got)
	}
	barrier(s.t, s.b, s.clock)
	s.ref.rests()
	if q := s.ref.queue(name); q != nil {
		s.browse(q)
	}
}

// browse compares what Browse gives with what the reference holds.
func (s *sequence) browse(q *refQueue) []*bourse.Browsed {
	got := browsed(s.t, s.b, q.Name, bourse.BrowseOptions{})
	slices.SortStableFunc(got, func(a, b *bourse.Browsed) int {
		if a.State != b.State || a.State != bourse.StateUnacked {
			return 0
		}
		return cmp.Compare(a.Seq, b.Seq)
	})
	var have, want []string
	for _, m := range got {
		have = append(have, fmt.Sprintf("%v %d %.9s at %d from %v until %v %v tag %d: %d %d %s/%s %s", m.State, m.Seq, m.Body, m.Level,
			m.EnqueuedAt.UnixNano(), m.ReadyAt.UnixNano(), m.Deadline.UnixNano(), m.Tag, m.Deliveries, m.Failures, m.Exchange, m.RoutingKey,
			(&refMessage{deaths: m.Deaths}).history()))
	}
	for _, e := range q.browse() {
		var m bourse.Browsed // for its zero times
		if e.state == bourse.StateDelayed {
			m.ReadyAt = e.readyAt
		}
		if e.delivery != nil {
			m.Deadline = e.delivery.deadline
			m.Tag = e.delivery.tag
		}
		want = append(want, fmt.Sprintf("%v %d %.9s at %d from %v until %v %v tag %d: %d %d %s/%s %s", e.state, e.number, e.m.Body, e.level,
			e.arrived.UnixNano(), m.ReadyAt.UnixNano(), m.Deadline.UnixNano(), m.Tag, e.deliveries, e.failures, e.m.Exchange,
			e.m.RoutingKey, e.m.history()))
	}
	require.Equal(s.t, want, have, "queue %s", q.Name)
	return got
}

// Goal: TestModelAPI covers schedules, also across restarts with downtime. Method: the reference checks for each second whether a run is
// due. The runs go to a queue where nothing else arrives at those instants; see sequence.schedule.

type refSchedule struct {
	bourse.Schedule
	since, due, last           time.Time
	fired, skipped, unroutable uint64
}

// modelCrons are cron expressions, each with a function that reports whether it matches a whole minute.
var modelCrons = map[string]func(t time.Time) bool{
	"*/20 * * * *": func(t time.Time) bool { return t.Minute()%20 == 0 },
	"30 */2 * * *": func(t time.Time) bool { return t.Minute() == 30 && t.Hour()%2 == 0 },
	"0 4 * * 2":    func(t time.Time) bool { return t.Minute() == 0 && t.Hour() == 4 && t.Weekday() == time.Tuesday },
	"@daily":       func(t time.Time) bool { return t.Minute() == 0 && t.Hour() == 0 },
}

// next is the first tick after t.
func (s *refSchedule) next(t time.Time) time.Time {
	if s.Every > 0 {
		return s.since.Add((t.Sub(s.since)/s.Every + 1) * s.Every)
	}
	zone, err := time.LoadLocation(s.TimeZone)
	if err != nil {
		panic(err)
	}
	at := t.Truncate(time.Minute).Add(time.Minute)
	for !modelCrons[s.Cron](at.In(zone)) {
		at = at.Add(time.Minute)
	}
	return at
}

func (r *reference) declareSchedule(d bourse.Schedule) error {
	if d.Cron != "" && d.TimeZone == "" {
		d.TimeZone = "UTC"
	}
	for _, s := range r.schedules {
		if s.Name == d.Name {
			if !reflect.DeepEqual(s.Schedule, d) {
				return bourse.ErrPrecondition
			}
			return nil
		}
	}
	s := &refSchedule{Schedule: d, since: r.clock.Now()}
	s.due = s.next(s.since)
	r.schedules = append(r.schedules, s)
	return nil
}

// updateSchedule changes a schedule. The model is never late, so no run is overdue and the new times count from now.
func (r *reference) updateSchedule(d bourse.Schedule) error {
	if d.Cron != "" && d.TimeZone == "" {
		d.TimeZone = "UTC"
	}
	i := slices.IndexFunc(r.schedules, func(s *refSchedule) bool { return s.Name == d.Name })
	if i < 0 {
		return bourse.ErrNotFound
	}
	s := r.schedules[i]
	had := s.Schedule
	if reflect.DeepEqual(had, d) {
		return nil
	}
	s.Schedule = d
	if had.Cron != d.Cron || had.Every != d.Every || had.TimeZone != d.TimeZone {
		s.since = r.clock.Now()
		s.due = s.next(s.since)
	}
	r.schedules = append(slices.Delete(r.schedules, i, i+1), s)
	return nil
}

// fire publishes the due runs, in the order in which the schedules were declared or changed.
func (r *reference) fire(now time.Time) {
	for again := true; again; {
		again = false
		for _, s := range r.schedules {
			if !s.due.After(now) {
				r.fireOne(s, now)
				again = true
			}
		}
	}
}

func (r *reference) fireOne(s *refSchedule, now time.Time) {
	ticks := []time.Time{s.due}
	for t := s.next(s.due); !t.After(now); t = s.next(t) {
		ticks = append(ticks, t)
	}
	if s.CatchUp == bourse.CatchUpAll {
		ticks = ticks[:1]
	}
	tick := ticks[len(ticks)-1]
	s.due = s.next(tick)
	s.skipped += uint64(len(ticks) - 1)
	if s.CatchUp == bourse.CatchUpSkip && now.Sub(tick) > time.Minute {
		s.skipped++
		return
	}
	s.last = tick
	m := &refMessage{Message: s.Message}
	m.ID = fmt.Sprintf("%s@%s", s.Name, tick.Format(time.RFC3339Nano))
	m.Timestamp = tick
	routed, err := r.route(m.Exchange, m.RoutingKey, m.Headers)
	if err != nil || len(routed) == 0 {
		s.unroutable++
		return
	}
	s.fired++
	r.enqueue(m, routed)
}

// schedule draws a schedule. Its messages go to the queue "plan", where nothing else arrives at those instants. They go through an
// exchange, because the reference knows no run that waits, as one for a missing queue does.
func (s *sequence) schedule() bourse.Schedule {
	x := bourse.Schedule{Name: one(s.t, "schedule", []string{"x", "y"}), CatchUp: one(s.t, "catch up", []bourse.CatchUp{
		bourse.CatchUpSkip, bourse.CatchUpOne, bourse.CatchUpAll,
	})}
	if rapid.Bool().Draw(s.t, "every") {
		x.Every = one(s.t, "rate", []time.Duration{90 * time.Second, 20 * time.Minute, 5 * time.Hour})
	} else {
		x.Cron = one(s.t, "cron", []string{"*/20 * * * *", "30 */2 * * *", "0 4 * * 2", "@daily"})
		x.TimeZone = one(s.t, "zone", []string{"", "Europe/Berlin", "America/New_York"})
	}
	x.Message = bourse.Message{
		Exchange: "plan", RoutingKey: "plan", Body: []byte("tick"),
		Priority: one(s.t, "priority", []uint8{0, 2}), GroupID: one(s.t, "group", []string{"", "g"}),
		TTL:     one(s.t, "ttl", []time.Duration{0, bourse.NoWait, time.Minute}),
		Headers: one(s.t, "headers", []map[string]any{nil, {"h": 1}}),
	}
	return x
}

// plan declares, changes or deletes a schedule, or a part of the route to its queue.
func (s *sequence) plan() {
	ds := []bourse.Declaration{
		bourse.Exchange{Name: "plan", Kind: bourse.Fanout}, bourse.Binding{Exchange: "plan", Queue: "plan"}, s.schedule(), s.schedule(),
	}
	d := one(s.t, "plan", ds)
	x, planned := d.(bourse.Schedule)
	switch how := rapid.IntRange(0, 3).Draw(s.t, "delete"); {
	case how == 3 && planned:
		s.same(s.b.Update(ctx, x), s.ref.updateSchedule(x), "update %+v", x)
	case how > 0:
		s.declare(d)
	default:
		s.same(s.b.Delete(ctx, d), s.ref.remove(bourse.DeleteOnly{}, d), "delete %+v", d)
	}
}

// compareSchedules compares all that Stats shows of the schedules.
func (s *sequence) compareSchedules() {
	want := []string{}
	for _, x := range s.ref.schedules {
		want = append(want, fmt.Sprint(x.Name, x.due.UnixNano(), x.last.UnixNano(), x.fired, x.skipped, x.unroutable))
	}
	slices.SortFunc(want, strings.Compare)
	have := []string{}
	for _, x := range inspect.Stats(s.t, s.b).Schedules {
		have = append(have, fmt.Sprint(x.Name, x.Next.UnixNano(), x.Last.UnixNano(), x.Fired, x.Skipped, x.Unroutable))
	}
	require.Equal(s.t, want, have)
}

// refusalOfDeadLetter returns ErrPrecondition for a ready message that Jobs shows as dead, and otherwise nil.
func (s *sequence) refusalOfDeadLetter(l bourse.Locator) error {
	m, err := s.b.Peek(ctx, l)
	if err != nil || m.State != bourse.StateReady {
		return nil
	}
	page, err := s.b.Jobs(ctx, bourse.JobQuery{Queues: []string{l.Queue}, Seq: l.Seq, States: []bourse.JobState{bourse.JobDead}})
	require.NoError(s.t, err)
	if slices.ContainsFunc(page.Jobs, func(j bourse.JobRecord) bool { return j.Queue == l.Queue }) {
		return bourse.ErrPrecondition
	}
	return nil
}
