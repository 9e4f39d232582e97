package backlog

import "github.com/boursemq/bourse/internal/btree"

// Memory returns the memory that the messages in r take. Blocks that only views still hold do not count.
func (r *Set) Memory() int64 { return r.levelBytes + btree.Bytes(r.grouped) }

// memoryOf returns the memory that these levels take: their blocks and their requeued messages.
func memoryOf(lines []fifo) (weight int64) {
	for i := range lines {
		l := &lines[i]
		weight += blockBytes*int64(len(l.blocks)-l.head) + btree.Bytes(l.requeued)
		if c := l.packed; c != nil {
			weight += blockBytes
			for _, p := range c.blocks[c.head:] {
				weight += p.memory()
			}
		}
	}
	return weight
}

func (p *packedBlock) memory() int64 { return packedBytes + int64(len(p.deltas)) }

// The memory that a Set takes, in bytes.
const (
	EntryBytes  = 42                        // one message in a full block
	blockBytes  = blockEntries * EntryBytes // one block, however many messages it holds
	packedBytes = 120                       // one packed block, without its deltas
)
