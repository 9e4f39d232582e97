package storage

import "sync/atomic"

// Zero-copy reads. Most records are read once, by a caller that keeps the payload. Copying the payload would cost more than all other work
// on the record. Log.Take therefore hands out the log's own memory, and the log never uses that part of it again. If the record is needed
// again, because it was requeued or goes to another consumer too, it is read from the file.
//
// A caller never gets memory that another goroutine is still reading. A copying reader first increments chunk.readers and then checks
// whether the record is claimed. Take first claims the record and then checks chunk.readers. So at least one of the two sees the other. If
// Take sees a reader, it backs off and the record is copied instead.

// claims marks the records in a block of memory that Take has handed out or is about to hand out.
type claims struct {
	taken atomic.Bool // at least one record was handed out, so the log must not reuse the memory
	bits  [chunkBytes / claimGrain / 32]atomic.Uint32
}

const (
	claimGrain   = 32      // bytes per bit of claims; no two records begin within the same 32 bytes
	maxTakeBytes = 8 << 10 // the largest payload that Take hands out
)

// bitFor returns the bit for the record that begins at offset.
func (c *claims) bitFor(offset int) (word *atomic.Uint32, bit uint32) {
	i := offset / claimGrain
	return &c.bits[i/32], 1 << (i % 32)
}

// claim claims the record at offset. It returns false if the record was already claimed.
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

// clear removes all claims, before the memory gets new content.
func (c *claims) clear() {
	c.taken.Store(false)
	for i := range c.bits {
		if c.bits[i].Load() != 0 {
			c.bits[i].Store(0)
		}
	}
}
