package backlog

import (
	"slices"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/wire"
)

// Write appends the messages to buf for a snapshot. Unless moved is nil, it translates each ref to another log. After each message or
// packed block, Write calls room, which returns the buffer to continue with, and whether to continue.
func (v View) Write(buf []byte, moved func(logapi.Ref) logapi.Ref, room func([]byte) ([]byte, bool)) []byte {
	levels := 0
	for i := range v.levels {
		if v.levels[i].n > 0 {
			levels++
		}
	}
	buf = wire.AppendUvarint(buf, uint64(levels))
	more := true
	for i := range v.levels {
		l := &v.levels[i]
		if l.n == 0 || !more {
			continue
		}
		buf = wire.AppendUvarint(append(buf, l.level), uint64(l.n))
		before := Entry{Level: l.level}
		c := fifoCursor{
			yield: func(e Entry) bool {
				if moved != nil {
					e.Ref = moved(e.Ref)
				}
				buf = appendDelta(buf, &before, &e)
				before = e
				buf, more = room(buf)
				return more
			},
			whole: func(p *packedBlock) bool {
				buf = append(appendDelta(buf, &before, &p.first), p.deltas...)
				before = p.last
				buf, more = room(buf)
				return more
			},
		}
		if moved != nil {
			c.whole = nil
		}
		more = l.walk(c)
	}
	return buf
}

// Decode reads what View.Write wrote into r, which is empty and may have that many levels. It passes each message through accept, and then
// to add, which must put it into r. source is the view that was written if that is still in memory, and else the zero value. r then
// shares the packed blocks of source.
func (r *Set) Decode(in *wire.Reader, levels int, source View, accept func(Entry) Entry, add func(Entry)) {
	last := -1
	for range in.Count(2 + smallestDelta) {
		level := int(in.Byte())
		n := in.Count(smallestDelta)
		if level <= last || level >= levels || n == 0 {
			in.Fail()
			return
		}
		last = level
		before, sharing := Entry{Level: uint8(level)}, sharingWith(source.levels, uint8(level))
		for range n {
			e := accept(decodeDelta(in, &before))
			if in.Err() != nil {
				return
			}
			sharing.add(r, e, add)
			before = e
		}
	}
}

// blockSharing replaces the blocks of a level that is being decoded with the equal blocks of its source, so that a copy takes little
// memory.
type blockSharing struct {
	blocks []*packedBlock // the blocks of the source that are not fully decoded yet
	from   int            // the index in the copy's packed blocks at which the first of them begins; -1: none
}

func sharingWith(source []fifoView, level uint8) blockSharing {
	if i := slices.IndexFunc(source, func(l fifoView) bool { return l.level == level }); i >= 0 {
		return blockSharing{blocks: source[i].packed}
	}
	return blockSharing{}
}

// add calls push, which adds e to r. If e completes a block of the source, r gets that block in place of its own copy.
func (s *blockSharing) add(r *Set, e Entry, push func(Entry)) {
	if len(s.blocks) == 0 {
		push(e)
		return
	}
	p := s.blocks[0]
	if e.Seq == p.first.Seq {
		s.from = r.packAll(e.Level)
	}
	push(e)
	if e.Seq != p.last.Seq {
		return
	}
	s.blocks = s.blocks[1:]
	if s.from < 0 {
		return
	}
	end, c, n, weight := r.packAll(e.Level), r.levels[e.Level].packed, 0, p.memory()
	for _, own := range c.blocks[s.from:end] {
		weight = weight - own.memory()
		n = n + own.n
	}
	// The count differs if the source had requeued messages between those of the block.
	if n == p.n && c.blocks[s.from].first == p.first && c.blocks[end-1].last == p.last {
		c.blocks = slices.Replace(c.blocks, s.from, end, p)
		r.levelBytes = r.levelBytes + weight
	}
}

// packAll packs all blocks of a level, and returns the length of its list of packed blocks, or -1 if it has no packed section.
func (r *Set) packAll(level uint8) int {
	r.Grow(level)
	l := &r.levels[level]
	for l.head < len(l.blocks) {
		r.packOld(l)
	}
	if l.packed == nil {
		return -1
	}
	return len(l.packed.blocks)
}
