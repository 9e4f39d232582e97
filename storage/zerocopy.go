package storage

import "sync/atomic"

// Taking records without a copy. Most records are read once, by a caller that keeps the payload. Copying it would cost
// more than all other work on the record. So Take hands out the log's own memory, and the log does not use that part of
// it any more. If the record is needed again, because it was requeued or another consumer sees it too, it is read from
// the file.
//
// A caller never gets memory that another goroutine still reads. A reader that copies first counts itself in
// chunk.readers and then checks whether the record is claimed. Take first claims the record and then checks the count.
// So at least one of them sees the other. If Take sees a reader, the record is copied instead.

// claims marks the records in a piece of memory that were given away or are about to be.
type claims struct {
	taken atomic.Bool // at least one was given away, so the log must not reuse the memory
	bits  [chunkBytes / claimGrain / 32]atomic.Uint32
}

const (
	claimGrain   = 32      // bytes for each bit: no two records begin in the same 32
	maxTakeBytes = 8 << 10 // bytes of the largest payload that is given away
)

// bitFor returns the bit for the record that begins at offset.
func (c *claims) bitFor(offset int) (word *atomic.Uint32, bit uint32) {
	i := offset / claimGrain
	return &c.bits[i/32], 1 << (i % 32)
}

// claim claims the record at offset. It returns false if that was claimed before.
func (c *claims) claim(offset int) bool {
	word, bit := c.bitFor(offset)
	return word.Or(bit)&bit == 0
}

func (c *claims) unclaim(offset int) {
	word, bit := c.bitFor(offset)
	word.And(^bit)
}

func (c *claims) claimed(offset int) bool {
	word, bit := c.bitFor(offset)
	return word.Load()&bit != 0
}

// clear removes all claims. It is called for memory with new content.
func (c *claims) clear() {
	c.taken.Store(false)
	for i := range c.bits {
		if c.bits[i].Load() != 0 {
			c.bits[i].Store(0)
		}
	}
}

// Take is a zero-copy Read for small records that are cached or were read ahead. The caller becomes the sole owner of the payload. The
// payload is part of a block of up to 256 KiB, which it keeps from being garbage collected. size is as for Read.
//
// Take first passes the payload to the callback may, which must not retain it. If the callback returns false, nothing is taken. If Take
// returns false, use Read.
func (l *Log) Take(pos Position, size int, may func(payload []byte) bool) ([]byte, bool) {
	payload, given, cached := l.takeCached(pos, may)
	switch {
	case given:
		l.cacheHits.Add(1)
		return payload, true
	case cached || size > maxTakeBytes:
		return nil, false
	}
	s := l.segment(pos.segment())
	if s == nil {
		return nil, false
	}
	return l.runs.read(s, pos, pos, size, nil, may)
}

// takeCached is Take from the cache. cached means that the record was not given away but is in the cache, for Read to
// copy.
func (l *Log) takeCached(pos Position, may func(payload []byte) bool) (payload []byte, given, cached bool) {
	l.cacheMu.RLock()
	defer l.cacheMu.RUnlock()
	c := l.cache.find(pos)
	if c == nil {
		return nil, false, false
	}
	if len(c.mem) > chunkBytes {
		return nil, false, true
	}
	offset := int(pos.offset() - c.base)
	if !c.claims.claim(offset) {
		return nil, false, false
	}
	payload, ok := payloadIn(c.mem[offset:], c.segment, pos, pos)
	if !ok || len(payload) > maxTakeBytes || c.readers.Load() != 0 || !may(payload) {
		c.claims.unclaim(offset)
		return nil, false, ok
	}
	if !c.claims.taken.Load() {
		c.claims.taken.Store(true)
	}
	return payload[:len(payload):len(payload)], true, true
}
