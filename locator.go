package bourse

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"strconv"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
)

// Token returns l without its Queue as a short text that needs no escaping in a URL. ParseLocator makes the Locator of it
// again, also in another process. A token is not meant to be kept over an upgrade.
func (l Locator) Token() string {
	if l.position.State == 0 || l.position.Number() != l.Seq {
		return strconv.FormatUint(l.Seq, 10)
	}
	var buf [64]byte
	return "m" + base64.RawURLEncoding.EncodeToString(l.position.AppendTo(binary.AppendUvarint(buf[:0], uint64(l.id))))
}

// ParseLocator returns the Locator of a message of queue. token comes from Locator.Token, or is a Locator.Seq in decimal
// digits. Anything else is an *InvalidError.
func ParseLocator(queue, token string) (Locator, error) {
	if seq, err := strconv.ParseUint(token, 10, 63); err == nil && seq > 0 {
		return Locator{Queue: queue, Seq: seq}, nil
	}
	if text, ok := strings.CutPrefix(token, "m"); ok {
		b, err := base64.RawURLEncoding.DecodeString(text)
		if id, size := binary.Uvarint(b); err == nil && size > 0 && uint64(queueID(id)) == id {
			if p, ok := machine.DecodePosition(b[size:]); ok {
				return Locator{Queue: queue, Seq: p.Number(), id: queueID(id), position: p}, nil
			}
		}
	}
	return Locator{}, engine.Invalid("Locator", "%.80q is neither the token nor the number of a message", token)
}

// Peek returns one message as it is now, in any state, and does not take it. If the message cannot be read the result
// is that of Browse. Any other error comes with nil: ErrNotFound, ErrQueueGone, ErrClosed, ctx.Err().
func (b *Broker) Peek(ctx context.Context, l Locator) (*Browsed, error) {
	def, shard, err := b.findMessage(ctx, l)
	for err == nil {
		w := &browsing{b: b.node, shard: shard, queue: def}
		if err = w.lookAt(l.at()); err != nil {
			break
		}
		if m, err := w.read(&w.page[0]); err != nil {
			return m, l.describe("peek at", err)
		} else if m != nil {
			return m, nil
		}
		if err = b.open(); err == nil { // it was changed or removed meanwhile
			err = ctx.Err()
		}
	}
	return nil, l.describe("peek at", err)
}

// lookAt makes a page of the message that was seen at p.
func (w *browsing) lookAt(p machine.Position) error {
	w.shard.mu.Lock()
	defer w.shard.mu.Unlock()
	q := w.shard.m.Queues[w.queue.ID]
	if q == nil {
		return ErrQueueGone
	}
	p, _, ok := q.Locate(p)
	if !ok {
		return ErrNotFound
	}
	w.wall, w.page = w.shard.m.Offset, []machine.Item{q.ItemAt(p)}
	return nil
}

// Mark divides the messages of a queue into those that had arrived at one moment, and later ones. Its fields are the
// highest Locator.Seq that had been given. The zero value lies before all messages.
type Mark struct {
	Seq          uint64
	TransientSeq uint64 // of the transient messages of a durable queue, which are numbered by themselves
	Shards       string // in place of both, for a queue with Shards: digits and dots, which stand for the marks of all shards
}

// Covers reports whether the message of l had arrived at m.
func (m Mark) Covers(l Locator) bool { return l.Seq <= m.of(l.id).among(l.Seq) }

// among returns the part of m for the messages that are numbered like seq.
func (m Mark) among(seq uint64) uint64 {
	if seq > transientSeq {
		return m.TransientSeq
	}
	return m.Seq
}

// Mark returns the end of a queue as it is now. With BrowseOptions.Since a program sees what has arrived after that,
// and reads no older message. Errors: ErrNotFound, ErrLocked, ErrClosed, ctx.Err().
func (b *Broker) Mark(ctx context.Context, queue string) (Mark, error) {
	all, err := b.findAllMessages(ctx, queue)
	if err != nil {
		return Mark{}, errorf("queue %.255q: %w", queue, err)
	}
	def, shard := all[0].def, all[0].shard
	if def.IsWhole() {
		return markOfWhole(all), nil
	}
	return Mark{Seq: shard.lastSeq(def.ID), TransientSeq: b.placement.transientPart(def.ID).lastSeq(def.ID)}, nil
}

// lastSeq returns the highest seq that a queue has given. s may be nil.
func (s *shard) lastSeq(id queueID) uint64 {
	if s == nil {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if q := s.m.Queues[id]; q != nil {
		return q.NextSeq - 1
	}
	return 0
}
