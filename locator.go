package bourse

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"strconv"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

func locatorAt(queue string, id queueID, p machine.Position) Locator {
	return Locator{Queue: queue, Seq: p.Number(), id: id, position: p}
}

// plain returns l for the backend. The position counts only if the caller has not changed Seq.
func (l Locator) plain() backend.Locator {
	if l.position.Number() != l.Seq {
		l.position = machine.Position{Seq: l.Seq}
	}
	return backend.Locator{Queue: l.Queue, QueueID: l.id, Position: l.position}
}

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
				return locatorAt(queue, queueID(id), p), nil
			}
		}
	}
	return Locator{}, engine.Invalid("Locator", "%.80q is neither the token nor the number of a message", token)
}

// Mark divides the messages of a queue into those that had arrived at one moment, and later ones. Its fields are the
// highest Locator.Seq that had been given. The zero value lies before all messages.
type Mark struct {
	Seq          uint64
	TransientSeq uint64 // of the transient messages of a durable queue, which are numbered by themselves
	Shards       string // in place of both, for a queue with Shards: digits and dots, which stand for the marks of all shards
}

// Covers reports whether the message of l had arrived at m.
func (m Mark) Covers(l Locator) bool { return l.Seq <= backend.Mark(m).Last(l.id, l.Seq) }

// Mark returns the end of a queue as it is now. With BrowseOptions.Since a program sees what has arrived after that,
// and reads no older message. Errors: ErrNotFound, ErrLocked, ErrClosed, ctx.Err().
func (b *Broker) Mark(ctx context.Context, queue string) (Mark, error) {
	m, err := b.backend.Mark(ctx, queue)
	if err != nil {
		return Mark{}, errorf("queue %.255q: %w", queue, err)
	}
	return Mark(m), nil
}

// describe adds the call and the message to err, unless that is nil.
func (l Locator) describe(op string, err error) error {
	if err == nil {
		return nil
	}
	return errorf("%s message %d of %.255q: %w", op, l.Seq, l.Queue, err)
}

// Locator identifies one message of a queue. Browse returns it. It stays valid when the message changes its state, and
// never identifies another message. A Locator that is made from Queue and Seq alone works too, but each use searches
// the messages of the queue. In a queue with Shards each shard numbers its own messages, so such a Locator needs the
// ShardName.
type Locator struct {
	Queue string
	Seq   uint64 // number of the message in the queue, by arrival; from 1, and for transient messages from 1<<62 + 1

	id       queueID          // of the queue that had the name at that time; 0: not known
	position machine.Position // where the message was seen
}
