package bourse

import "sync"

// Confirms are allocated in blocks, because one allocation for each would cost more than all other work for the
// publisher. Whoever keeps one Confirm keeps its block in memory.
const blockConfirms = 19

var confirmBlocks = sync.Pool{New: func() any { return new(confirmBlock) }}

type confirmBlock struct{ rest []Confirm }

func newConfirm() *Confirm {
	b, _ := confirmBlocks.Get().(*confirmBlock) // the pool holds nothing else
	if len(b.rest) == 0 {
		b.rest = make([]Confirm, blockConfirms)
	}
	c := &b.rest[0]
	b.rest = b.rest[1:]
	confirmBlocks.Put(b)
	return c
}
