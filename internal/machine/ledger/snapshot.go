package ledger

import (
	"cmp"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// AppendTo appends the consumers for a snapshot: count, then by attachment id, prefetch, priority, flags, last tag and last turn.
func (r *ConsumerSet) AppendTo(dst []byte) []byte {
	dst = wire.AppendUvarint(dst, uint64(len(r.all)))
	for _, c := range r.all {
		dst = wire.AppendUvarint(dst, uint64(c.id))
		dst = wire.AppendUvarint(dst, uint64(c.prefetch))
		dst = wire.AppendVarint(dst, int64(c.priority))
		dst = append(dst, c.flags())
		dst = wire.AppendUvarint(dst, c.lastTag)
		dst = wire.AppendUvarint(dst, c.lastServed)
	}
	return dst
}

// Decode reads what AppendTo wrote, and reports whether that is valid and has at most limit consumers. Once their deliveries are read too,
// the caller must call Fix for each.
func (r *ConsumerSet) Decode(in *wire.Reader, limit int) bool {
	consumers := in.Count(6)
	if consumers > limit {
		in.Fail()
		return false
	}
	for range consumers {
		c := &Consumer{id: model.ConsumerID(in.Uvarint())}
		prefetch := model.DecodeUint32(in)
		c.priority = DecodeConsumerPriority(in)
		flags := in.Byte()
		c.prefetch = int32(min(prefetch, model.MaxPrefetch))
		c.lastTag = in.Uvarint()
		c.lastServed = in.Uvarint()
		if prefetch > model.MaxPrefetch || !c.setFlags(flags) || r.Find(c.id) != nil {
			in.Fail()
			return false
		}
		r.add(c)
	}
	return true
}

// The bits of Consumer.flags.
const (
	consumerPulls = 1 << iota
	consumerExclusive
	consumerCancelled
)

// flags returns the kind of c as a snapshot stores it.
func (c *Consumer) flags() byte {
	return byte(consumerPulls*bit(c.pull) | consumerExclusive*bit(c.exclusive) | consumerCancelled*bit(c.cancelled))
}

// setFlags is the inverse of flags. It returns false for a combination that no consumer can have.
func (c *Consumer) setFlags(b byte) bool {
	c.pull = b&consumerPulls != 0
	c.exclusive = b&consumerExclusive != 0
	c.cancelled = b&consumerCancelled != 0
	return b == c.flags() && (!c.pull || b == consumerPulls) && (!c.cancelled || c.prefetch == 0)
}

// DecodePrefetch reads a prefetch or a window, which must be within MaxPrefetch.
func DecodePrefetch(r *wire.Reader) int32 {
	n := r.Uvarint()
	if n > model.MaxPrefetch {
		r.Fail()
		return 0
	}
	return int32(n)
}

// DecodeConsumerPriority reads the priority of a consumer, which must be within MaxConsumerPriority.
func DecodeConsumerPriority(r *wire.Reader) int32 {
	p := r.Varint()
	if p < -model.MaxConsumerPriority || p > model.MaxConsumerPriority {
		r.Fail()
		return 0
	}
	return int32(p)
}

// AppendSingleActive appends the count, and the index of the active consumer in All, from 1; 0: none.
func (r *ConsumerSet) AppendSingleActive(dst []byte) []byte {
	place := slices.Index(r.all, r.single.active) + 1
	return wire.AppendUvarint(wire.AppendUvarint(dst, uint64(r.single.count)), uint64(place))
}

// DecodeSingleActive reads what AppendSingleActive wrote. The consumers must have been read before.
func (r *ConsumerSet) DecodeSingleActive(in *wire.Reader) {
	a := &r.single
	a.count = model.DecodeUint32(in)
	place := in.Uvarint()
	for _, c := range r.all {
		c.standby = true
	}
	if place == 0 {
		if r.Candidate() != nil {
			in.Fail()
		}
		return
	}
	if place > uint64(len(r.all)) || a.count == 0 || !r.all[place-1].Receives() {
		in.Fail()
		return
	}
	a.active = r.all[place-1]
	a.active.standby = false
}

// AppendTo appends the slots for a snapshot: their number, the deliveries in the order of their deadlines, and the free slots.
func (l *Ledger) AppendTo(dst []byte, consumers *ConsumerSet) []byte {
	index := make(map[model.ConsumerID]int, len(consumers.all))
	for i, c := range consumers.all {
		index[c.id] = i
	}
	one := func(s model.SlotID) {
		dv := l.slots[s]
		dst = wire.AppendUvarint(dst, uint64(s))
		dst = wire.AppendUvarint(dst, uint64(index[dv.holder.id]))
		dst = wire.AppendUvarint(dst, dv.tag)
		dst = wire.AppendVarint(dst, int64(dv.deadline))
		dst = wire.AppendBool(dst, dv.extended)
		dst = backlog.AppendEntry(dst, &dv.Entry)
	}
	dst = wire.AppendUvarint(dst, uint64(len(l.slots)))
	dst = wire.AppendUvarint(dst, uint64(l.n))
	for s := l.oldest; s != model.NoSlot; s = l.slots[s].newer {
		one(s)
	}
	if l.extended != nil {
		btree.Ascend(l.extended, func(x extension) bool { one(x.slot); return true })
	}
	for _, s := range l.free {
		dst = wire.AppendUvarint(dst, uint64(s))
	}
	return dst
}

// Decode reads what AppendTo wrote, for a queue with that many levels. It returns the deliveries in the order in which they were written.
func (l *Ledger) Decode(r *wire.Reader, consumers *ConsumerSet, levels int) (decoded []*Delivery) {
	slots := r.Uvarint()
	deliveries := r.Count(backlog.SmallestEntry)
	// Each slot without a delivery is listed as free, which takes at least a byte.
	if slots > uint64(deliveries+r.Len()) {
		r.Fail()
		return nil
	}
	l.slots = make([]*Delivery, slots)
	type held struct {
		extension
		extended bool
	}
	var inOrder []held
	for range deliveries {
		s, index := r.Uvarint(), r.Uvarint()
		tag, deadline, extended := r.Uvarint(), model.Instant(r.Varint()), r.Bool()
		e := backlog.DecodeEntry(r, levels)
		if s >= slots || index >= uint64(len(consumers.all)) || r.Err() != nil || l.slots[s] != nil {
			r.Fail()
			return nil
		}
		next := held{extension{deadline, model.SlotID(s)}, extended}
		if n := len(inOrder); n > 0 {
			before := inOrder[n-1]
			if before.extended && (!extended || !byDeadline(before.extension, next.extension)) ||
				!before.extended && !extended && deadline < before.deadline {
				r.Fail()
				return nil
			}
		}
		l.slots[s] = &Delivery{Entry: e, holder: consumers.all[index], tag: tag, deadline: deadline, extended: extended}
		inOrder = append(inOrder, next)
		decoded = append(decoded, l.slots[s])
	}
	taken := make([]bool, slots)
	for range int(slots) - deliveries {
		s := r.Uvarint()
		if s >= slots || taken[s] || l.slots[s] != nil {
			r.Fail()
			return nil
		}
		taken[s] = true
		l.free = append(l.free, model.SlotID(s))
	}
	// Rebuild the list by deadline in the order in which it was written, and then each holder's list by tag.
	for _, h := range inOrder {
		if h.extended {
			if l.extended == nil {
				l.extended = newExtended()
			}
			l.slots[h.slot].older = model.NoSlot
			l.slots[h.slot].newer = model.NoSlot
			btree.ReplaceOrInsert(l.extended, h.extension)
			continue
		}
		l.append(h.slot)
	}
	slices.SortFunc(inOrder, func(a, b held) int { return cmp.Compare(l.slots[a.slot].tag, l.slots[b.slot].tag) })
	for _, h := range inOrder {
		dv := l.slots[h.slot]
		newest := dv.holder.newest
		if dv.tag == 0 || dv.tag > dv.holder.lastTag || newest != model.NoSlot && l.slots[newest].tag == dv.tag {
			r.Fail()
			return nil
		}
		l.linkToHolder(h.slot)
	}
	return decoded
}

// AppendWindows appends the section that has the window of each consumer, in the order of attachment.
func (r *ConsumerSet) AppendWindows(windows []byte) []byte {
	for _, c := range r.all {
		windows = wire.AppendUvarint(windows, uint64(c.window))
	}
	return windows
}

// DecodeWindows reads what AppendWindows wrote.
func (r *ConsumerSet) DecodeWindows(in *wire.Reader) {
	for _, c := range r.all {
		c.window = DecodePrefetch(in)
		if c.window > 0 && !c.Receives() {
			in.Fail()
		}
		r.Fix(c)
	}
}

// HasLeases reports whether a snapshot needs the section of AppendLeases.
func (r *ConsumerSet) HasLeases() bool {
	return slices.ContainsFunc(r.all, func(c *Consumer) bool { return c.HasLease() })
}

// AppendLeases appends the section that says for each consumer, in the order of attachment, whether it has a lease, and then
// has all fields of that.
func (r *ConsumerSet) AppendLeases(b []byte) []byte {
	for _, c := range r.all {
		b = wire.AppendBool(b, c.lease != nil)
		if c.lease != nil {
			b = c.lease.appendTo(b)
		}
	}
	return b
}

// DecodeLeases reads what AppendLeases wrote.
func (r *ConsumerSet) DecodeLeases(in *wire.Reader) {
	for _, c := range r.all {
		if !in.Bool() {
			continue
		}
		l := &clientLease{
			ClientLease: DecodeClientLease(in), generation: in.Uvarint(), unclaimed: in.Bool(), lost: in.Bool(), renewals: in.Byte(),
			starts: model.DecodeUint32(in), until: model.Instant(in.Varint()), keptTag: in.Uvarint(), forgotten: in.Uvarint(),
		}
		for range in.Count(2) {
			l.withdrawn = append(l.withdrawn, withdrawal{in.Uvarint(), model.TagState(in.Byte())})
		}
		r.setLease(c, l)
		if !c.hasValidLease() {
			in.Fail()
		}
	}
	r.findFirstExpiry()
}

func (l *clientLease) appendTo(dst []byte) []byte {
	dst = wire.AppendUvarint(AppendClientLease(dst, l.ClientLease), l.generation)
	dst = append(wire.AppendBool(wire.AppendBool(dst, l.unclaimed), l.lost), l.renewals)
	dst = wire.AppendVarint(wire.AppendUvarint(dst, uint64(l.starts)), int64(l.until))
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, l.keptTag), l.forgotten)
	dst = wire.AppendUvarint(dst, uint64(len(l.withdrawn)))
	for _, w := range l.withdrawn {
		dst = append(wire.AppendUvarint(dst, w.tag), byte(w.state))
	}
	return dst
}

// autoExtendBit is set in the encoded length of a lease with AutoExtend. It is far above model.MaxClientLease.
const autoExtendBit = 1 << 48

// AppendClientLease encodes a lease, for a command or a snapshot.
func AppendClientLease(dst []byte, l model.ClientLease) []byte {
	length := uint64(l.Length)
	if l.AutoExtend {
		length |= autoExtendBit
	}
	return wire.AppendUvarint(wire.AppendBytes(dst, l.Key[:]), length)
}

// DecodeClientLease reads what AppendClientLease wrote.
func DecodeClientLease(r *wire.Reader) (l model.ClientLease) {
	key, encoded := r.Bytes(), r.Uvarint()
	length := encoded &^ autoExtendBit
	if len(key) != len(l.Key) || length > uint64(model.MaxClientLease) {
		r.Fail()
		return l
	}
	return model.ClientLease{Key: model.ClientKey(key), Length: time.Duration(length), AutoExtend: encoded&autoExtendBit != 0}
}

// HasFailures reports whether a snapshot needs the section of AppendFailures.
func (r *ConsumerSet) HasFailures() bool {
	return slices.ContainsFunc(r.all, func(c *Consumer) bool { return c.failures.streak > 0 })
}

// AppendFailures appends the section that has the streak of each consumer, in the order of attachment. A streak that
// is not 0 is followed by the other fields.
func (r *ConsumerSet) AppendFailures(b []byte) []byte {
	for _, c := range r.all {
		f := &c.failures
		b = wire.AppendUvarint(b, uint64(f.streak))
		if f.streak > 0 {
			b = wire.AppendVarint(wire.AppendUvarint(b, uint64(f.jobs)), int64(f.at))
			b = wire.AppendVarint(wire.AppendUvarint(b, f.acked), int64(f.comparedAt))
			b = wire.AppendVarint(wire.AppendUvarint(b, uint64(f.rests)), int64(f.restUntil))
		}
	}
	return b
}

// DecodeFailures reads what AppendFailures wrote.
func (r *ConsumerSet) DecodeFailures(in *wire.Reader) {
	for _, c := range r.all {
		if streak := model.DecodeUint32(in); streak > 0 {
			c.failures = consumerFailures{
				streak: streak, jobs: model.DecodeUint32(in), at: model.Instant(in.Varint()),
				acked: in.Uvarint(), comparedAt: model.Instant(in.Varint()),
				rests: model.DecodeUint32(in), restUntil: model.Instant(in.Varint()),
			}
			r.Fix(c)
		}
	}
	r.findFirstRestEnd()
}

// AppendRequeues appends the requeueState of each consumer, in the order of attachment.
func (r *ConsumerSet) AppendRequeues(dst []byte) []byte {
	for _, c := range r.all {
		dst = append(dst, byte(c.requeue.why))
		if c.requeue.why != RequeueNone {
			dst = wire.AppendUvarint(wire.AppendUvarint(dst, c.requeue.from), uint64(c.requeue.done))
		}
	}
	return dst
}

// DecodeRequeues reads what AppendRequeues wrote.
func (r *ConsumerSet) DecodeRequeues(in *wire.Reader) {
	for _, c := range r.all {
		why := RequeueReason(in.Byte())
		if why == RequeueNone {
			continue
		}
		back := requeueState{why: why, from: in.Uvarint(), done: int32(model.DecodeUint32(in))}
		if why > RequeueLost || back.done < 0 || back.detaches() && (back.from != 0 || c.limit() != 0) {
			in.Fail()
		}
		r.setRequeue(c, back)
	}
}

// HasDoubts reports whether a snapshot needs the section of AppendDoubts.
func (l *Ledger) HasDoubts() bool { return slices.ContainsFunc(l.slots, (*Delivery).hasDoubt) }

// AppendDoubts appends the section that has the number of deliveries with a CrashDoubt, and then by ascending slot the slot and
// both fields.
func (l *Ledger) AppendDoubts(dst []byte) []byte {
	var list []byte
	n := uint64(0)
	for s, dv := range l.slots {
		if dv.hasDoubt() {
			list = wire.AppendBool(wire.AppendBool(wire.AppendUvarint(list, uint64(s)), dv.Doubt.AfterMiss), dv.Doubt.Overdue)
			n++
		}
	}
	return append(wire.AppendUvarint(dst, n), list...)
}

// DecodeDoubts reads what AppendDoubts wrote.
func (l *Ledger) DecodeDoubts(r *wire.Reader) {
	next := uint64(0)
	for range r.Count(3) {
		s, doubt := r.Uvarint(), CrashDoubt{AfterMiss: r.Bool(), Overdue: r.Bool()}
		if s < next || s >= uint64(len(l.slots)) || l.slots[s] == nil || doubt == (CrashDoubt{}) {
			r.Fail()
			return
		}
		l.slots[s].Doubt = doubt
		next = s + 1
	}
}

// AppendStarted appends the number of started suspects, and for each by ascending slot the slot and its StartState.
func (l *Ledger) AppendStarted(dst []byte) []byte {
	var list []byte
	n := uint64(0)
	for s, dv := range l.slots {
		if dv != nil && dv.Start != NotStarted {
			list = append(wire.AppendUvarint(list, uint64(s)), byte(dv.Start))
			n++
		}
	}
	return append(wire.AppendUvarint(dst, n), list...)
}

// DecodeStarted reads what AppendStarted wrote.
func (l *Ledger) DecodeStarted(r *wire.Reader) {
	next := uint64(0)
	for range r.Count(2) {
		s, start := r.Uvarint(), StartState(r.Byte())
		if s < next || s >= uint64(len(l.slots)) || start == NotStarted || start > StartedShared {
			r.Fail()
			return
		}
		dv := l.slots[s]
		if dv == nil {
			r.Fail()
			return
		}
		dv.Start = start
		next = s + 1
	}
}
