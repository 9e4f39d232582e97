// Package history holds the finished jobs of a queue, in the order in which they have finished. Their messages, results and errors stay
// in the log. A job that has succeeded at once takes about 20 bytes of memory, and no pointer.
//
// It is part of the state machine, and as deterministic.
//
//   - job.go: one finished job, and its encoding
//   - list.go: the jobs in blocks; adding, trimming and reading
//   - snapshot.go: a list in a snapshot
package history

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Job is a finished job. It holds a reference to the command at Ref, and to each of its spans.
type Job struct {
	Fate        model.Fate // 0: it was erased
	Number      uint64     // of its message
	Ref         logapi.Ref // like Size and Part, as in model.Entry
	Size        uint32
	Part        uint8
	Arrived, At model.Instant

	// Worker is "" unless the job has ended with a delivery that did not fail. That attempt is not among Attempts.
	Worker string
	Ran    time.Duration

	Details
}

// Details is what most jobs lack.
type Details struct {
	Reason   model.DeathReason
	Text     string // the result or its handle, or the note of the death
	Journal  model.Journal
	Pins     model.Pins // of those two
	Attempts model.Attempts
}

// jobBytes is what a job counts beyond its content. It decides what is forgotten, so it is part of the format.
const jobBytes = 64

// Bytes returns what j counts against the size limit.
func (j *Job) Bytes() int64 {
	if j.Fate == 0 {
		return 0
	}
	bytes := jobBytes + int64(j.Size) + int64(len(j.Text)+len(j.Journal))
	if j.Pins != "" || j.Attempts != "" {
		bytes += j.storedBytes(j.Ref)
	}
	return bytes
}

// storedBytes returns the size of the spans, except those that are part of the message.
func (d Details) storedBytes(message logapi.Ref) (bytes int64) {
	for _, span := range d.spans() {
		if span.Ref != message {
			bytes += jobBytes + int64(span.Size)
		}
	}
	return bytes
}

func (d Details) spans() []model.Span {
	return slices.AppendSeq(slices.Collect(d.Pins.Spans), d.Attempts.Spans)
}

// AppendRefs appends each reference that j holds.
func (j *Job) AppendRefs(refs []logapi.Ref) []logapi.Ref {
	if j.Fate == 0 {
		return refs
	}
	if j.Pins != "" || j.Attempts != "" {
		for _, span := range j.spans() {
			refs = append(refs, span.Ref)
		}
	}
	return append(refs, j.Ref)
}

// A job in a block, with number, ref and time as differences from those of the block:
//
//	flags     1 byte: the fate, and the bits below; nothing follows a 0
//	number, ref, size, time, time since its arrival
//	part                                      if hasPart
//	index of the worker, microseconds of Ran  if hasWorker
//	the fields of Details in order            if hasDetails
const (
	fateBits   = 3
	hasPart    = 4
	hasWorker  = 8
	hasDetails = 16
	allFlags   = 31
)

// add appends j to b. It changes nothing that a copy of b can see.
func (b *Block) add(j *Job) {
	b.count++
	b.bytes += j.Bytes()
	flags := len(b.data)
	d := append(b.data, byte(j.Fate))
	if j.Fate == 0 {
		b.data = d
		return
	}
	d = wire.AppendVarint(wire.AppendVarint(d, int64(j.Number-b.number)), int64(j.Ref-b.ref))
	d = wire.AppendVarint(wire.AppendVarint(wire.AppendUvarint(d, uint64(j.Size)), int64(j.At-b.at)), int64(j.At-j.Arrived))
	if j.Part != 0 {
		d[flags] |= hasPart
		d = append(d, j.Part)
	}
	if j.Worker != "" {
		d[flags] |= hasWorker
		d = wire.AppendVarint(wire.AppendUvarint(d, b.indexOf(j.Worker)), j.Ran.Microseconds())
	}
	if j.Details != (Details{}) {
		d[flags] |= hasDetails
		d = wire.AppendString(wire.AppendString(append(d, byte(j.Reason)), j.Text), string(j.Journal))
		d = wire.AppendString(wire.AppendString(d, string(j.Pins)), string(j.Attempts))
	}
	b.data = d
}

func (b *Block) indexOf(worker string) uint64 {
	i := slices.Index(b.workers, worker)
	if i < 0 {
		i = len(b.workers)
		b.workers = append(b.workers, worker)
	}
	return uint64(i)
}

// Pop moves the oldest job of b into j. It returns false if there is none, or if the block is malformed.
func (b *Block) Pop(j *Job) bool {
	r := wire.NewReader(b.data)
	b.decode(&r, j)
	if r.Err() != nil {
		return false
	}
	b.data = b.data[len(b.data)-r.Len():]
	b.first++
	b.count--
	b.bytes -= j.Bytes()
	return true
}

// oldest returns when the first job of b has finished. Every command asks, so it decodes nothing behind that field.
func (b *Block) oldest() model.Instant {
	for r := wire.NewReader(b.data); r.Len() > 0; {
		if r.Byte() != 0 {
			r.Varint()
			r.Varint()
			r.Uvarint()
			return b.at + model.Instant(r.Varint())
		}
	}
	return b.latest
}

func (b *Block) decode(r *wire.Reader, j *Job) {
	flags := r.Byte()
	*j = Job{Fate: model.Fate(flags & fateBits)}
	if flags == 0 {
		return
	}
	j.Number = b.number + uint64(r.Varint())
	j.Ref = b.ref + logapi.Ref(r.Varint())
	j.Size = model.DecodeUint32(r)
	j.At = b.at + model.Instant(r.Varint())
	j.Arrived = j.At - model.Instant(r.Varint())
	if flags&hasPart != 0 {
		j.Part = r.Byte()
	}
	if flags&hasWorker != 0 {
		if i := r.Uvarint(); i < uint64(len(b.workers)) {
			j.Worker = b.workers[i]
		} else {
			r.Fail()
		}
		j.Ran = time.Duration(r.Varint()) * time.Microsecond
	}
	if flags&hasDetails != 0 {
		j.Details = Details{
			Reason: model.DeathReason(r.Byte()), Text: r.String(), Journal: model.Journal(r.String()),
			Pins: model.Pins(r.String()), Attempts: model.Attempts(r.String()),
		}
	}
	if flags > allFlags || j.Fate == 0 {
		r.Fail()
	}
}
