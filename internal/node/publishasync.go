package node

import (
	"context"
	"sync"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// asyncPublish is the publisher of PublishAsync.
type asyncPublish struct {
	pub     publication
	confirm backend.Confirm
}

func (a *asyncPublish) published(_ *publication, err error) { a.confirm.Resolve(err) }

// PublishAsync implements backend.Proposer.
func (n *Node) PublishAsync(ctx context.Context, m machine.Message) *backend.Confirm {
	a := newAsyncPublish()
	p := &a.pub
	p.node, p.owner, p.message = n, a, m
	if err := p.start(ctx, nil); err != nil {
		p.message = machine.Message{}
		a.confirm.Resolve(err)
	} else {
		p.submit()
	}
	return &a.confirm
}

// Confirms are allocated in blocks, because one allocation for each would cost more than all other work for the
// publisher. Whoever keeps one Confirm keeps its block in memory.
const blockConfirms = 19

var confirmBlocks = sync.Pool{New: func() any { return new(confirmBlock) }}

type confirmBlock struct{ rest []asyncPublish }

func newAsyncPublish() *asyncPublish {
	b, _ := confirmBlocks.Get().(*confirmBlock) // the pool holds nothing else
	if len(b.rest) == 0 {
		b.rest = make([]asyncPublish, blockConfirms)
	}
	c := &b.rest[0]
	b.rest = b.rest[1:]
	confirmBlocks.Put(b)
	return c
}
