package history

import (
	"slices"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// View returns a function that appends l as it is now, and that may run on another goroutine. It calls room after each block, and stops
// if that returns false. moved, unless nil, translates the refs to another log.
//
//	count, then for each block: first serial, number, ref, time, latest time, count and names of the workers, length and bytes of the jobs
func (l *List) View() func(buf *[]byte, room func() bool, moved func(logapi.Ref) logapi.Ref) {
	blocks := slices.Clone(l.blocks)
	return func(buf *[]byte, room func() bool, moved func(logapi.Ref) logapi.Ref) {
		*buf = wire.AppendUvarint(*buf, uint64(len(blocks)))
		for _, b := range blocks {
			if moved != nil {
				b = b.movedTo(moved)
			}
			*buf = b.appendTo(*buf)
			if !room() {
				return
			}
		}
	}
}

func (b Block) movedTo(to func(logapi.Ref) logapi.Ref) Block {
	var first logapi.Ref
	for _, j := range b.All {
		first = to(j.Ref)
		break
	}
	return b.changed(first, func(_ uint64, j *Job) {
		j.Ref = to(j.Ref)
		j.Pins = j.Pins.Moved(to)
		j.Attempts = j.Attempts.Moved(to)
	})
}

func (b *Block) appendTo(dst []byte) []byte {
	dst = wire.AppendUvarint(wire.AppendUvarint(wire.AppendUvarint(dst, b.first), b.number), uint64(b.ref))
	dst = wire.AppendUvarint(wire.AppendVarint(wire.AppendVarint(dst, int64(b.at)), int64(b.latest)), uint64(len(b.workers)))
	for _, name := range b.workers {
		dst = wire.AppendString(dst, name)
	}
	return wire.AppendBytes(dst, b.data)
}

// smallestBlock is the least number of bytes of a block in a snapshot.
const smallestBlock = 8

// Decode reads what View wrote into l, which is empty. No job is later than now.
func (l *List) Decode(r *wire.Reader, now model.Instant) {
	var last Block
	for i := range r.Count(smallestBlock) {
		b := Block{
			first: r.Uvarint(), number: r.Uvarint(), ref: logapi.Ref(r.Uvarint()),
			at: model.Instant(r.Varint()), latest: model.Instant(r.Varint()),
		}
		for range r.Count(1) {
			b.workers = append(b.workers, r.String())
		}
		b.data = slices.Clone(r.Bytes())
		follows := i == 0 || b.first == last.first+uint64(last.count) && b.at >= last.latest
		if r.Err() != nil || !follows || b.latest > now || !b.recount() {
			r.Fail()
			return
		}
		l.blocks = append(l.blocks, b)
		l.tally(&b, 1)
		last = b
	}
}

// recount sets the totals of a decoded block, and reports whether its jobs are valid.
func (b *Block) recount() bool {
	rest, before := *b, b.at
	for len(rest.data) > 0 {
		var j Job
		if !rest.Pop(&j) || j.Fate != 0 && (j.At < before || j.Ref == 0 || !j.valid()) {
			return false
		}
		b.count++
		b.bytes += j.Bytes()
		if j.Fate != 0 {
			before = j.At
		}
	}
	return b.count > 0 && before <= b.latest
}

func (d Details) valid() bool {
	return d == Details{} || d.Reason <= model.LastDeathReason && (d.Journal == "" || d.Journal.Valid()) && d.Pins.Valid() && d.Attempts.Valid()
}
