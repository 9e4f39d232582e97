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

// Goal and method as in model_reference_test.go, for message groups. A scan of the whole queue finds the group to serve next.

// atWork returns the number of messages that block a group: those that are unacked or in backoff, or were cancelled while their handler
// still runs.
func (q *refQueue) atWork(group string) (n int) {
	count := func(e *refEntry) {
		if e.group == group {
			n++
		}
	}
	for _, l := range slices.Concat(q.deliveries, q.holds) {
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

// endHolds releases the groups that the cancelled deliveries of a consumer block, and reports whether there were any.
func (q *refQueue) endHolds(c *refConsumer, ends func(l *refDelivery) bool) bool {
	had := len(q.holds)
	q.holds = slices.DeleteFunc(q.holds, func(l *refDelivery) bool { return l.consumer == c && ends(l) })
	return len(q.holds) < had
}

// tooLate models settling a delivery that the broker has already ended.
func (r *reference) tooLate(c *refConsumer, tag uint64) {
	if c.q.endHolds(c, func(l *refDelivery) bool { return l.tag == tag }) {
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

// join puts a new group at the end of the rotation.
func (q *refQueue) join(group string) {
	q.prune()
	if group != "" && q.turns[group] == 0 {
		q.groupTurn++
		q.turns[group] = q.groupTurn
	}
}

// served moves the group of e to the end of the rotation.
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

// heads returns the next message of each level: that of the least recently served group, where all messages without a group count as one.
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
			limit := cmp.Or(q.controls[e.group].concurrency, q.GroupConcurrency)
			if q.controls[e.group].paused || limit != bourse.NoLimit && q.atWork(e.group) >= limit || !q.throttled[e.group].IsZero() {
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

// mergeTurns moves the groups of removed levels to the highest remaining level.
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

// Goal and method as in model_reference_test.go, for Queue.Rate. The token bucket is a fraction that grows with time.

type refCredit struct {
	left *big.Rat // deliveries that were allowed at that time
	at   time.Time
}

func wholes(n int) *big.Rat { return big.NewRat(int64(n), 1) }

// allowed returns the tokens at a given time, including fractions.
func (q *refQueue) allowed(now time.Time) *big.Rat {
	sum := new(big.Rat).Mul(big.NewRat(int64(now.Sub(q.tokens.at)), int64(q.Rate.Per)), wholes(q.Rate.Deliveries))
	nanosecond := big.NewRat(int64(q.Rate.Deliveries), int64(q.Rate.Per)) // what it adds is not cut off
	sum.Add(sum, q.tokens.left)
	if sum.Cmp(nanosecond.Add(nanosecond, wholes(q.Rate.Burst))) >= 0 {
		return wholes(q.Rate.Burst)
	}
	return sum
}

func (q *refQueue) spend(now time.Time) {
	if q.Rate.Deliveries > 0 {
		q.tokens = refCredit{new(big.Rat).Sub(q.allowed(now), wholes(1)), now}
	}
}

func (q *refQueue) refund(now time.Time) {
	if q.Rate.Deliveries > 0 {
		q.tokens = refCredit{new(big.Rat).Add(q.allowed(now), wholes(1)), now}
	}
}

// opens returns the first instant at which a delivery is allowed.
func (q *refQueue) opens() time.Time {
	need := new(big.Rat).Sub(wholes(1), q.tokens.left)
	if need.Sign() <= 0 {
		return q.tokens.at
	}
	need.Mul(need, big.NewRat(int64(q.Rate.Per), int64(q.Rate.Deliveries)))
	up := new(big.Int).Add(need.Num(), new(big.Int).Sub(need.Denom(), big.NewInt(1)))
	return q.tokens.at.Add(time.Duration(up.Div(up, need.Denom()).Int64()))
}

func (q *refQueue) heldUntil(now time.Time) time.Time {
	if q.Rate.Deliveries == 0 || !q.opens().After(now) {
		return time.Time{}
	}
	return time.Unix(0, q.opens().UnixNano())
}

// rerate applies a new rate. It keeps the whole tokens, up to the new Burst.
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
	q.tokens = refCredit{wholes(n), now}
}

// Goal: the model does not require an order that the broker does not promise. Two dead letters can reach the parking queue at the same
// instant, one directly and one through a second queue. Their order is then that of their moves in the log. Method: the reference adopts
// the broker's order of the new arrivals, provided that they are the same messages.

// align adopts the broker's order of the messages that the last operation has parked at one instant.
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

// straighten restricts the dead-letter settings, so that the reference need not predict the order of messages that die at one instant in a
// chain of queues. The forwarder proposes those moves concurrently. So only one queue dead-letters to an exchange, and no message dies on
// arrival in that queue.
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

// Goal and method as in model_test.go, for the single active consumer.

// elect chooses the active consumer of q, if q has SingleActiveConsumer and the previous one has left.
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

// serves reports whether q may deliver to c.
func (q *refQueue) serves(c *refConsumer) bool { return !q.SingleActiveConsumer || c == q.active }

// activity compares which consumer is active. Epochs are not predicted, but each must exceed the earlier ones of a queue with that name.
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

// keepKind usually gives q the SingleActiveConsumer setting of the existing queue, since that setting cannot be updated.
func (s *sequence) keepKind(q *bourse.Queue) {
	if have := s.ref.queue(q.Name); have != nil && s.sent%8 != 0 {
		q.SingleActiveConsumer = have.SingleActiveConsumer
	}
}

// epochOf checks that the epoch in st is that of the active consumer, and clears it.
func (s *sequence) epochOf(st *bourse.QueueStats) {
	want := uint64(0)
	if q := s.ref.queue(st.Name); q.SingleActiveConsumer && slices.Contains(q.attached, q.active) {
		want = q.active.epoch
	}
	require.Equal(s.t, want, st.Epoch, "epoch of %s", st.Name)
	st.Epoch = 0
}

// Goal and method as in model_reference_test.go, for the choice of the next message.

func (q *refQueue) pop(now time.Time) *refEntry {
	e := q.head(now)
	q.served(e)
	q.ready = slices.DeleteFunc(q.ready, func(o *refEntry) bool { return o == e })
	return e
}

func (q *refQueue) head(now time.Time) *refEntry {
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
	return e
}

func (q *refQueue) risen(e *refEntry, now time.Time) int {
	if q.Fairness.Aging == 0 {
		return e.level
	}
	return min(e.level+int(now.Sub(e.arrived)/q.Fairness.Aging), q.Priorities-1)
}
