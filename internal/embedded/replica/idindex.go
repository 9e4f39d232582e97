package replica

import (
	"hash/maphash"
	"math"
	"slices"
	"weak"

	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

// idIndex maps the hashes of IDs to the numbers of the messages of one queue. It is not part of the state, and no command touches it.
//
// A message keeps its number and its ID through every requeue, edit and replacement by a duplicate. One that is replayed or moved arrives
// anew, with a new number. So the index only has to read the messages that have arrived since its last use. It may list messages that
// have left, and IDs may share a hash, so its results are candidates, which the caller reads and compares.
//
// Invariant: each message of the queue with a number below next has an entry, under the hash of its ID or under unknownID.
type idIndex struct {
	core
	id    model.QueueID
	queue weak.Pointer[machine.Queue] // a snapshot replaces the queue, and a queue that moves back here is another one too
	cache *admit.Cache
	turn  chan struct{} // capacity 1; a caller has a value in it while it uses the fields below

	entries *btree.Tree[idEntry]
	next    uint64  // the first number that has not been read
	swept   idEntry // where the next sweep begins
	size    int     // of the queue, at the last look
	broken  bool    // the queue is gone, or the index has no room

	used bool // since the last idleInterval; guarded by idIndexes.mu
}

// idEntry has the number in two halves, so that it takes 12 bytes and not 16.
type idEntry struct{ hash, high, low uint32 }

func entryOf(hash uint32, number uint64) idEntry {
	return idEntry{hash, uint32(number >> 32), uint32(number)}
}

func (e idEntry) number() uint64 { return uint64(e.high)<<32 | uint64(e.low) }

func (e idEntry) after(o idEntry) bool {
	return e.hash > o.hash || e.hash == o.hash && e.number() > o.number()
}

// idEntryBytes is the memory of an entry with its share of the tree, whose nodes are filled in random order.
const idEntryBytes = 20

// unknownID stands for the hash of a message that could not be read. It may have any ID.
const unknownID = 0

// idSeed is random, so that publishers cannot choose IDs that collide.
var idSeed = maphash.MakeSeed()

func hashOfID(id string) uint32 { return max(uint32(maphash.String(idSeed, id)), unknownID+1) }

// look calls f under the replica lock, unless the index is broken.
func (x *idIndex) look(f func(q *machine.Queue)) {
	same := false
	x.state.InQueue(x.id, func(q *machine.Queue) {
		same = q == x.queue.Value()
		if same && !x.broken {
			x.size = q.Size()
			f(q)
		}
	})
	x.broken = x.broken || !same
}

// catchUp reads the messages with numbers below end, until it has done budget of work. It returns its work, as FoundJobs.Scanned counts it.
func (x *idIndex) catchUp(end uint64, budget int) (work int) {
	var slab *payload.Slab
	for x.next < end && work < budget && !x.broken {
		var arrived []machine.Numbered
		next := x.next
		x.look(func(q *machine.Queue) {
			end = min(end, q.NextSeq) // it comes from a cursor
			if x.next < end {
				arrived, next = q.InOrderOfArrival(x.next, end)
			}
		})
		work++
		for i := range arrived {
			m := &arrived[i]
			if i > 0 && work >= budget {
				next = m.Number
				break
			}
			if i == slabFrom && slab == nil {
				slab = new(payload.Slab)
			}
			hash := uint32(unknownID)
			if id, err := x.log.Reader().ReadID(slab, m.Ref, m.Part, m.Size); err == nil {
				hash = hashOfID(id)
			}
			btree.ReplaceOrInsert(x.entries, entryOf(hash, m.Number))
			work += 1 + int(m.Size/bytesOfOneJob)
		}
		x.next = next
		x.sweep(2 * len(arrived))
		x.resize()
	}
	return work
}

// slabFrom is the number of messages from which a slab is cheaper than memory for each.
const slabFrom = 64

// resize reports the memory of the index. Until the index has read all messages, that includes the room that it will need for them.
func (x *idIndex) resize() {
	if !x.cache.Resize(idEntryBytes * int64(max(btree.Len(x.entries), x.size))) {
		x.broken = true
	}
}

// sweep checks the next n entries, if more than a fifth of all are of messages that have left.
func (x *idIndex) sweep(n int) {
	for ; n > 0 && btree.Len(x.entries) > x.size+x.size/4 && !x.broken; n -= backend.MaxWanted {
		some := x.between(x.swept, math.MaxUint32, min(n, backend.MaxWanted)+1)
		x.swept = idEntry{}
		if last := min(n, backend.MaxWanted); len(some) > last {
			x.swept = some[last]
			some = some[:last]
		}
		x.prune(some)
	}
}

// between returns up to n entries, from first up to those with the hash last.
func (x *idIndex) between(first idEntry, last uint32, n int) (found []idEntry) {
	btree.AscendGreaterOrEqual(x.entries, first, func(e idEntry) bool {
		if e.hash > last || len(found) == n {
			return false
		}
		found = append(found, e)
		return true
	})
	return found
}

// prune deletes those of the entries whose messages have left, and returns the numbers of the others.
func (x *idIndex) prune(entries []idEntry) (present []uint64) {
	if len(entries) == 0 {
		return nil
	}
	numbers := make([]uint64, len(entries))
	for i, e := range entries {
		numbers[i] = e.number()
	}
	var found map[uint64]model.Position
	x.look(func(q *machine.Queue) { found = q.LocateAll(numbers) })
	for _, e := range entries {
		if _, ok := found[e.number()]; ok {
			present = append(present, e.number())
		} else {
			btree.Delete(x.entries, e)
		}
	}
	return present
}

// candidates returns the numbers of the messages that may have one of the IDs. It returns false if there are more than MaxWanted. So many
// entries may also be left from messages that are gone. Finding that out costs more than a page of a scan, so it is done only if thorough.
func (x *idIndex) candidates(ids []string, thorough bool) (numbers []uint64, ok bool) {
	hashes := []uint32{unknownID}
	for _, id := range ids {
		hashes = append(hashes, hashOfID(id))
	}
	for !x.broken {
		var entries []idEntry
		for _, hash := range slices.Compact(slices.Sorted(slices.Values(hashes))) {
			entries = append(entries, x.between(idEntry{hash: hash}, hash, backend.MaxWanted+1-len(entries))...)
		}
		if len(entries) <= backend.MaxWanted {
			return x.prune(entries), true
		}
		if !thorough || len(x.prune(entries)) > backend.MaxWanted/2 {
			break
		}
	}
	return nil, false
}
