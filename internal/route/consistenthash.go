package route

import (
	"cmp"
	"math/bits"
)

// This file chooses the target of a ConsistentHash exchange by weighted rendezvous hashing: every target computes a score from the key and
// its own name, and the best score wins.
//
// With u uniform in (0, 1], the score is -log(u)/weight, and the smallest wins. The probability that a target wins is then its weight
// divided by the sum of all weights. No score depends on the other targets, so the choice does not depend on the order of binding. A new
// target only takes keys for itself, its share from each of the others. A target that leaves spreads its keys over all others.
//
// The alternative was a hash ring. It finds a target in logarithmic instead of linear time, but distributes keys unevenly unless every
// target has hundreds of points; with weights up to 100, that is tens of thousands each. A score costs some nanoseconds, and hash exchanges
// have tens of targets.
//
// All of this is a format: another hash would move the keys of running systems. It uses only integers, so that all platforms agree.

// hashTarget is one target of a ConsistentHash exchange.
type hashTarget struct {
	name   string
	queue  QueueID // 0: the target is the exchange of that name
	point  uint64  // hash of the name and whether it is a queue
	weight uint64  // sum over its bindings, except those that drain it
	drains int     // bindings with a negative weight: with one, the target gets no keys
}

// compareHashTarget orders by name, and a queue before an exchange of its name.
func compareHashTarget(a, b hashTarget) int {
	return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(min(b.queue, 1), min(a.queue, 1)))
}

// hashTargets are the targets of one exchange, by name. They never change; they are replaced.
type hashTargets struct{ sortedList[hashTarget] }

// change returns the targets after the binding b was added (n is 1) or removed (n is -1). A target without bindings is removed.
func (ts hashTargets) change(b *binding, n int) hashTargets {
	t := hashTarget{name: b.targetName(), queue: b.queue, point: hashPoint(b.targetName(), b.queue != 0)}
	if c, i, found := findSorted(ts.sortedList, t, compareHashTarget); found {
		t = ts.sortedList[c][i]
	}
	if b.Weight < 0 {
		t.drains += n
	} else {
		t.weight += uint64(int64(n*b.Weight) * int64(max(b.WeightFactor, 1)))
	}
	if t.weight == 0 && t.drains == 0 {
		left, _ := withoutSorted(ts.sortedList, t, compareHashTarget)
		return hashTargets{left}
	}
	return hashTargets{withSorted(ts.sortedList, t, compareHashTarget)}
}

// pick returns the target for key; nil if there is none, or all are drained.
func (ts hashTargets) pick(key string) *hashTarget {
	k := Mix64(hashString(fnvOffset, key))
	var best *hashTarget
	var bestHash uint64
	for _, chunk := range ts.sortedList {
		for i := range chunk {
			t := &chunk[i]
			if t.weight == 0 || t.drains > 0 {
				continue
			}
			if h := Mix64(k ^ t.point); best == nil || better(h, t.weight, bestHash, best.weight) {
				best = t
				bestHash = h
			}
		}
	}
	return best
}

// Hash chooses among queues like a ConsistentHash exchange that is bound to each of them with the weight 1. It is immutable.
type Hash struct{ targets hashTargets }

// With returns h with one more queue.
func (h Hash) With(name string, id QueueID) Hash {
	return Hash{h.targets.change(&binding{Binding: Binding{Queue: name, Weight: 1}, queue: id}, 1)}
}

// Pick returns the queue for key. h must have one.
func (h Hash) Pick(key string) QueueID { return h.targets.pick(key).queue }

// better reports whether hash a with weight wa has a smaller score than hash b with weight wb. An equal score is not better, so of two
// equal targets the first by name wins.
func better(a, wa, b, wb uint64) bool {
	if wa == wb {
		return a > b
	}
	// -log(a)/wa < -log(b)/wb, multiplied out in 128 bits.
	hiA, loA := bits.Mul64(negLog2(a), wb)
	hiB, loB := bits.Mul64(negLog2(b), wa)
	return hiA < hiB || hiA == hiB && loA < loB
}

// hashPoint is the point of a target.
func hashPoint(name string, queue bool) uint64 {
	h := hashString(fnvOffset, name)
	if queue {
		h = hashString(h, "\x00q") // no name contains a control character
	} else {
		h = hashString(h, "\x00x")
	}
	return Mix64(h)
}

const (
	fnvOffset = 14695981039346656037
	fnvPrime  = 1099511628211
)

// hashString is FNV-1a of s, continued from h.
func hashString[S string | []byte](h uint64, s S) uint64 {
	for i := range len(s) {
		h = (h ^ uint64(s[i])) * fnvPrime
	}
	return h
}

// Mix64 is the finalizer of SplitMix64, a permutation in which every bit of the result
// depends on every bit of x. FNV alone leaves keys that differ in the last byte close together.
func Mix64(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

const (
	logBits     = 56 // fraction bits of negLog2
	logCellBits = 8  // the table has 1<<logCellBits cells
)

// log2Table[i] is log2(1 + i/256), with logBits fraction bits.
var log2Table = makeLog2Table()

func makeLog2Table() (t [1<<logCellBits + 1]uint64) {
	for i := range t[:1<<logCellBits] {
		// Squaring doubles the logarithm: each overflow past 2 is its next bit.
		x := uint64(1<<logCellBits+i) << (63 - logCellBits)
		for range logBits {
			hi, lo := bits.Mul64(x, x)
			t[i] <<= 1
			if hi>>63 == 1 {
				t[i] |= 1
				x = hi
			} else {
				x = hi<<1 | lo>>63
			}
		}
	}
	t[1<<logCellBits] = 1 << logBits
	return t
}

// negLog2 returns -log2((h+1)/2^64), with logBits fraction bits. It interpolates linearly between the points of its table, so it is wrong
// by at most 3 in a million. For scores near zero, which decide in large exchanges, the error is the same factor for all.
func negLog2(h uint64) uint64 {
	if h == ^uint64(0) {
		return 0
	}
	h++
	zeros := bits.LeadingZeros64(h)
	m := h << zeros << 1 // the fraction after the leading one
	cell := m >> (64 - logCellBits)
	low, high := log2Table[cell], log2Table[cell+1]
	hi, _ := bits.Mul64(high-low, m<<logCellBits)
	return uint64(zeros+1)<<logBits - low - hi
}
