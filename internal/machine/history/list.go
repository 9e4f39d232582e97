package history

import (
	"slices"
	"sort"
	"unsafe"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// A block is full with this many jobs or bytes. Snapshots show where blocks end, so logs depend on these values.
const (
	BlockJobs  = 256
	blockBytes = 32 << 10
)

// Block is consecutive jobs. Its bytes are never changed, so a copy can be read on another goroutine while the list goes on.
type Block struct {
	first uint64 // the serial of its oldest job; serials count the jobs of a list
	count int
	bytes int64 // the sum of Job.Bytes

	// These are of the first job that it has had.
	number uint64
	ref    logapi.Ref
	at     model.Instant

	latest  model.Instant // when its newest job has finished
	workers []string
	data    []byte
}

// Len returns the number of jobs, with the erased ones.
func (b *Block) Len() int { return b.count }

// Start returns a time and a serial that are not later than those of any job in b, and later than those in earlier blocks.
func (b *Block) Start() (model.Instant, uint64) { return b.at, b.first }

// All yields the serial and a temporary copy of each job that is not erased, oldest first.
func (b Block) All(yield func(uint64, *Job) bool) {
	var j Job
	for b.count > 0 && b.Pop(&j) {
		if j.Fate != 0 && !yield(b.first-1, &j) {
			return
		}
	}
}

// changed returns b after a call of change for each job that is not erased. ref is the new value of that field.
func (b Block) changed(ref logapi.Ref, change func(uint64, *Job)) Block {
	next := Block{first: b.first, number: b.number, ref: ref, at: b.at, latest: b.latest}
	var j Job
	for b.count > 0 && b.Pop(&j) {
		if j.Fate != 0 {
			change(b.first-1, &j)
		}
		next.add(&j)
	}
	return next
}

// full counts the workers too, because their names outlast trimmed jobs. The only block of a short history would collect them for ever.
func (b *Block) full() bool {
	return b.count >= BlockJobs || len(b.workers) >= BlockJobs || len(b.data) >= blockBytes
}

func (b *Block) memory() int64 {
	const workerBytes = 64
	return int64(unsafe.Sizeof(*b)) + int64(len(b.data)+workerBytes*len(b.workers))
}

// List is the finished jobs of a queue. The zero value is empty.
//
// Invariants: no block is empty, serials are consecutive, times never decrease, and the totals are the sums over the blocks.
type List struct {
	blocks []Block
	jobs   int
	bytes  int64
	memory int64
}

// Len returns the number of jobs, with the erased ones.
func (l *List) Len() int { return l.jobs }

// Bytes returns the sum of Job.Bytes.
func (l *List) Bytes() int64 { return l.bytes }

// Memory returns the heap that l takes.
func (l *List) Memory() int64 { return l.memory }

// tally adds b to the totals n times.
func (l *List) tally(b *Block, n int) {
	l.jobs += n * b.count
	l.bytes += int64(n) * b.bytes
	l.memory += int64(n) * b.memory()
}

// Add appends a job, which is not older than the others.
func (l *List) Add(j *Job) {
	n := len(l.blocks)
	if n == 0 || l.blocks[n-1].full() {
		l.beginBlock(j)
	}
	b := &l.blocks[len(l.blocks)-1]
	l.tally(b, -1)
	b.add(j)
	b.latest = j.At
	l.tally(b, 1)
}

func (l *List) beginBlock(j *Job) {
	next := Block{first: 1, number: j.Number, ref: j.Ref, at: j.At}
	if n := len(l.blocks); n > 0 {
		full := &l.blocks[n-1]
		full.data = slices.Clone(full.data) // without its spare capacity
		next.first = full.first + uint64(full.count)
		next.data = make([]byte, 0, min(len(full.data)+len(full.data)/8, blockBytes))
	}
	l.blocks = append(l.blocks, next)
	l.tally(&next, 1)
}

// Oldest returns a time that is not later than the end of any job, and false if l is empty.
func (l *List) Oldest() (model.Instant, bool) {
	if len(l.blocks) == 0 {
		return 0, false
	}
	return l.blocks[0].oldest(), true
}

// Trim removes the oldest jobs until the rest have at most maxBytes, and have all finished after a time. Long blocks are returned whole,
// for the caller to free in steps. The references of other jobs are appended to freed.
func (l *List) Trim(maxBytes int64, after model.Instant, freed []logapi.Ref) (_ []logapi.Ref, whole []Block) {
	const fewJobs = 16
	for len(l.blocks) > 0 && (l.bytes > maxBytes || maxBytes == 0 || l.blocks[0].at <= after && l.blocks[0].oldest() <= after) {
		b := &l.blocks[0]
		rest := *b
		var j Job
		switch {
		case (b.count > fewJobs || whole != nil) && (l.bytes-b.bytes >= maxBytes || b.latest <= after):
			whole = append(whole, *b)
			rest.count = 0
		case rest.Pop(&j) && j.Fate != 0 && l.bytes <= maxBytes && j.At > after:
			return freed, whole
		default:
			freed = j.AppendRefs(freed)
		}
		l.replaceFirst(&rest)
	}
	return freed, whole
}

func (l *List) replaceFirst(rest *Block) {
	l.tally(&l.blocks[0], -1)
	if rest.count > 0 {
		l.blocks[0] = *rest
		l.tally(rest, 1)
		return
	}
	l.blocks[0] = Block{}
	l.blocks = l.blocks[1:]
	if len(l.blocks) == 0 {
		l.blocks = nil
	}
}

// Has reports whether the job with a serial is in l, and not erased.
func (l *List) Has(serial uint64) bool {
	if i := l.blockOf(serial); i >= 0 {
		for has := range l.blocks[i].All {
			if has == serial {
				return true
			}
		}
	}
	return false
}

func (l *List) blockOf(serial uint64) int {
	return sort.Search(len(l.blocks), func(i int) bool { return l.blocks[i].first > serial }) - 1
}

// Erase removes the job with a serial if it has that number, and appends its references to freed.
func (l *List) Erase(serial, number uint64, freed []logapi.Ref) []logapi.Ref {
	if i := l.blockOf(serial); i >= 0 {
		l.change(&l.blocks[i], func(has uint64, j *Job) {
			if has == serial && j.Number == number {
				freed = j.AppendRefs(freed)
				*j = Job{}
			}
		})
	}
	return freed
}

func (l *List) change(b *Block, change func(uint64, *Job)) {
	l.tally(b, -1)
	*b = b.changed(b.ref, change)
	l.tally(b, 1)
}

// Change lets change modify each job, except for its time. The zero value erases a job.
func (l *List) Change(change func(*Job)) {
	for i := range l.blocks {
		l.change(&l.blocks[i], func(_ uint64, j *Job) { change(j) })
	}
}

// Shift moves all times to another clock.
func (l *List) Shift(by model.Instant) {
	for i := range l.blocks {
		l.blocks[i].at += by
		l.blocks[i].latest += by
	}
}

// Newest returns copies of the newest n blocks whose Start is old enough, oldest first. more says that there are older ones.
func (l *List) Newest(n int, oldEnough func(at model.Instant, serial uint64) bool) (_ []Block, more bool) {
	end := sort.Search(len(l.blocks), func(i int) bool { return !oldEnough(l.blocks[i].Start()) })
	return slices.Clone(l.blocks[max(end-n, 0):end]), end > n
}

// Refs calls yield with each reference that l holds.
func (l *List) Refs(yield func(logapi.Ref)) {
	var refs []logapi.Ref
	for _, b := range l.blocks {
		for _, j := range b.All {
			refs = j.AppendRefs(refs[:0])
			for _, ref := range refs {
				yield(ref)
			}
		}
	}
}
