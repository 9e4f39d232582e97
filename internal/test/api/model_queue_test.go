package api_test

import (
	"cmp"
	"fmt"
	"math/big"
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// Goal and method as in model_reference_test.go: groups. Who has a turn is found by looking at everything in the queue.

// atWork is how many messages of a group are on loan, rest after a loan, or were cancelled and still hold it.
func (q *refQueue) atWork(group string) (n int) {
	count := func(e *refEntry) {
		if e.group == group {
			n++
		}
	}
	for _, l := range slices.Concat(q.loans, q.holds) {
		count(l.refEntry)
	}
	for _, e := range q.delayed {
		if e.deliveries > 0 && !e.freed { // without a delivery its publisher delayed it
			count(e)
		}
	}
	if q.inHand != nil {
		count(q.inHand)
	}
	return n
}

// endHolds ends those of a consumer, and reports whether it had any.
func (q *refQueue) endHolds(c *refConsumer, ends func(l *refLoan) bool) bool {
	had := len(q.holds)
	q.holds = slices.DeleteFunc(q.holds, func(l *refLoan) bool { return l.consumer == c && ends(l) })
	return len(q.holds) < had
}

// tooLate is what settling a delivery does that was taken back.
func (r *reference) tooLate(c *refConsumer, tag uint64) {
	if c.q.endHolds(c, func(l *refLoan) bool { return l.tag == tag }) {
		r.dispatch(c.q)
	}
}

// prune drops the groups that are not there any more.
func (q *refQueue) prune() {
	for group := range q.turns {
		if q.atWork(group) == 0 && !slices.ContainsFunc(q.ready, func(e *refEntry) bool { return e.group == group }) {
			delete(q.turns, group)
		}
	}
	if len(q.turns) == 0 {
		q.groupTurn = 0
		q.turns = map[string]uint64{}
		q.looseTurns = map[int]uint64{}
	}
}

// join gives a group that was not there the last turn.
func (q *refQueue) join(group string) {
	q.prune()
	if group != "" && q.turns[group] == 0 {
		q.groupTurn++
		q.turns[group] = q.groupTurn
	}
}

// served takes a turn for e.
func (q *refQueue) served(e *refEntry) {
	if len(q.turns) == 0 {
		return
	}
	q.groupTurn++
	if e.group == "" {
		q.looseTurns[e.level] = q.groupTurn
	} else {
		q.turns[e.group] = q.groupTurn
	}
}

// heads are the messages that may be served, one of each level: that of a group, or without one, which was served longest ago.
func (q *refQueue) heads() (heads []*refEntry) {
	q.prune()
	slices.SortFunc(q.ready, func(a, b *refEntry) int { return cmp.Compare(a.seq, b.seq) })
	firsts := map[string]bool{}
	loose := map[int]bool{}
	turns := map[*refEntry]uint64{}
	for _, e := range q.ready {
		turn := q.looseTurns[e.level]
		if e.group == "" && loose[e.level] || e.group != "" && firsts[e.group] {
			continue
		}
		if e.group == "" {
			loose[e.level] = true
		} else {
			firsts[e.group] = true
			turn = q.turns[e.group]
			if limit := q.GroupConcurrency; limit != bourse.NoLimit && q.atWork(e.group) >= limit || !q.throttled[e.group].IsZero() {
				continue
			}
		}
		turns[e] = turn
		i := slices.IndexFunc(heads, func(o *refEntry) bool { return o.level == e.level })
		switch {
		case i < 0:
			heads = append(heads, e)
		case turn < turns[heads[i]]:
			heads[i] = e
		}
	}
	slices.SortFunc(heads, func(a, b *refEntry) int { return cmp.Compare(a.seq, b.seq) })
	return heads
}

// mergeTurns makes the turns of levels that are gone those of the highest one that there is.
func (q *refQueue) mergeTurns() {
	q.prune()
	top := q.Priorities - 1
	for level, turn := range q.looseTurns {
		if level > top {
			q.looseTurns[top] = max(q.looseTurns[top], turn)
			delete(q.looseTurns, level)
		}
	}
}

// Goal and method as in model_reference_test.go: Queue.Rate. What may still go is a fraction, which time adds to.

type refCredit struct {
	left *big.Rat // deliveries that were allowed at that time
	at   time.Time
}

func wholes(n int) *big.Rat { return big.NewRat(int64(n), 1) }

// allowed is what may go at a time, fractions of a delivery included.
func (q *refQueue) allowed(now time.Time) *big.Rat {
	sum := new(big.Rat).Mul(big.NewRat(int64(now.Sub(q.lent.at)), int64(q.Rate.Per)), wholes(q.Rate.Deliveries))
	nanosecond := big.NewRat(int64(q.Rate.Deliveries), int64(q.Rate.Per)) // what it adds is not cut off
	sum.Add(sum, q.lent.left)
	if sum.Cmp(nanosecond.Add(nanosecond, wholes(q.Rate.Burst))) >= 0 {
		return wholes(q.Rate.Burst)
	}
	return sum
}

func (q *refQueue) spend(now time.Time) {
	if q.Rate.Deliveries > 0 {
		q.lent = refCredit{new(big.Rat).Sub(q.allowed(now), wholes(1)), now}
	}
}

// opens is the first instant at which one may go.
func (q *refQueue) opens() time.Time {
	need := new(big.Rat).Sub(wholes(1), q.lent.left)
	if need.Sign() <= 0 {
		return q.lent.at
	}
	need.Mul(need, big.NewRat(int64(q.Rate.Per), int64(q.Rate.Deliveries)))
	up := new(big.Int).Add(need.Num(), new(big.Int).Sub(need.Denom(), big.NewInt(1)))
	return q.lent.at.Add(time.Duration(up.Div(up, need.Denom()).Int64()))
}

func (q *refQueue) heldUntil(now time.Time) time.Time {
	if q.Rate.Deliveries == 0 || !q.opens().After(now) {
		return time.Time{}
	}
	return time.Unix(0, q.opens().UnixNano())
}

// rerate goes on with what may go now, in whole deliveries and up to the new Burst.
func (q *refQueue) rerate(was bourse.Rate, now time.Time) {
	is := q.Rate
	if is == was {
		return
	}
	n := is.Burst
	if was.Deliveries > 0 {
		q.Rate = was
		have := q.allowed(now)
		n = min(n, was.Burst, int(new(big.Int).Div(have.Num(), have.Denom()).Int64()))
		q.Rate = is
	}
	q.lent = refCredit{wholes(n), now}
}

// Goal: the model does not ask for an order that nobody promises. What comes to the parking queue at one instant, one message directly
// and another by way of a second queue where it dies at that instant too, is in the order in which the log got their moves. Method: the
// reference takes over the order of what has just come, as long as it is the same messages.

// align takes over the order among those that have come to the parking queue with the last operation, at one instant, and wait there.
func (s *sequence) align() {
	q := s.ref.queue(bourse.ParkingQueue)
	var fresh []*refEntry
	for _, e := range q.ready {
		if e.number > s.aligned {
			fresh = append(fresh, e)
		}
	}
	s.aligned = q.seq
	if len(fresh) < 2 {
		return
	}
	slices.SortFunc(fresh, func(a, b *refEntry) int { return cmp.Compare(a.number, b.number) })
	have := map[uint64]string{}
	for _, m := range browsed(s.t, s.b, q.Name, bourse.BrowseOptions{States: []bourse.State{bourse.StateReady}}) {
		have[m.Seq] = fmt.Sprint(m.Body, m.Exchange, m.RoutingKey, (&refMessage{deaths: m.Deaths}).history())
	}
	for i, e := range fresh {
		for _, f := range fresh[i:] {
			if f.arrived.Equal(e.arrived) && fmt.Sprint(f.m.Body, f.m.Exchange, f.m.RoutingKey, f.m.history()) == have[e.number] {
				*e, *f = *f, *e
				e.seq, f.seq = f.seq, e.seq
				e.number, f.number = f.number, e.number
				e.listed, f.listed = f.listed, e.listed
				break
			}
		}
	}
}

// straighten keeps the reference from having to say in which order messages arrive that die at one instant, some of them in several
// queues one after the other: the forwarder proposes their moves while others go on. So dead letters go to an exchange from one queue
// only, in which none dies when it comes.
func (s *sequence) straighten(q *bourse.Queue) {
	switch {
	case q.DeadLetter.Exchange+q.DeadLetter.RoutingKey == "":
		return
	case q.Name != "a":
		q.DeadLetter = bourse.DeadLetter{}
		if q.Overflow == bourse.DeadLetterHead {
			q.Overflow = bourse.DropHead
		}
		return
	}
	q.MaxMessages = 0
	q.MaxBytes = 0
	q.Overflow = bourse.RejectPublish
	if q.TTL == bourse.NoWait {
		q.TTL = time.Second
	}
}

// Goal and method as in model_test.go: who is the single active consumer.

// elect lets a consumer of q become active, if q is of that kind and the one that was has gone.
func (q *refQueue) elect() {
	if !q.SingleActiveConsumer || slices.Contains(q.attached, q.active) {
		return
	}
	q.active = nil
	for _, c := range q.attached {
		if q.active == nil || c.priority > q.active.priority {
			q.active = c
		}
	}
}

// serves reports whether q has messages for c at all.
func (q *refQueue) serves(c *refConsumer) bool { return !q.SingleActiveConsumer || c == q.active }

// activity compares who is active. Epochs are not predicted: each must be higher than those before it under the queue's name.
func (s *sequence) activity() {
	for n, sub := range s.subs {
		c := s.ref.consumers[n]
		epoch, active := sub.Active()
		require.Equal(s.t, c.ended == nil && c.q.serves(c), active, "consumer %d is active", n)
		require.Equal(s.t, active && c.q.SingleActiveConsumer, epoch != 0, "consumer %d has an epoch", n)
		if epoch == 0 {
			continue
		}
		if c.epoch == 0 {
			require.Greater(s.t, epoch, s.epochs[c.q.Name], "epoch of %s", c.q.Name)
			c.epoch = epoch
			s.epochs[c.q.Name] = epoch
		}
		require.Equal(s.t, c.epoch, epoch, "a consumer has one epoch")
	}
}

// keepKind makes q be, most of the time, of the kind that the queue of its name is, since that is fixed.
func (s *sequence) keepKind(q *bourse.Queue) {
	if have := s.ref.queue(q.Name); have != nil && s.sent%8 != 0 {
		q.SingleActiveConsumer = have.SingleActiveConsumer
	}
}

// epochOf asks that the epoch in st is that of the active consumer, and takes it out.
func (s *sequence) epochOf(st *bourse.QueueStats) {
	want := uint64(0)
	if q := s.ref.queue(st.Name); q.SingleActiveConsumer && slices.Contains(q.attached, q.active) {
		want = q.active.epoch
	}
	require.Equal(s.t, want, st.Epoch, "epoch of %s", st.Name)
	st.Epoch = 0
}

// Goal and method as in model_reference_test.go: which message is next.

func (q *refQueue) pop(now time.Time) *refEntry {
	heads := q.heads() // the next of each level, the next to serve first
	slices.SortStableFunc(heads, func(a, b *refEntry) int { return cmp.Compare(q.risen(b, now), q.risen(a, now)) })
	e := heads[0]
	if n := q.Fairness.LowerOneIn; n > 0 && int(q.turn+1)%n == 0 {
		for _, lower := range heads {
			if q.risen(lower, now) < q.risen(e, now) {
				e = lower
				break
			}
		}
	}
	q.served(e)
	q.ready = slices.DeleteFunc(q.ready, func(o *refEntry) bool { return o == e })
	return e
}

func (q *refQueue) risen(e *refEntry, now time.Time) int {
	if q.Fairness.Aging == 0 {
		return e.level
	}
	return min(e.level+int(now.Sub(e.arrived)/q.Fairness.Aging), q.Priorities-1)
}
