package bourse

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"strconv"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// Locator identifies one message of a queue, as returned by Browse. It stays valid when the message changes state, and never refers to
// another message, also after a Restore or a Repair. You can also build one from Queue and Seq, but then each use scans the queue, and
// a later queue of the same name may have another message with that Seq. Shards number their messages separately, so for a sharded queue
// such a Locator needs the ShardName.
type Locator struct {
	Queue string
	Seq   uint64 // sequence number in order of arrival, which may have gaps; from 1, or above 1<<62 for transient messages

	id       queueID        // tells apart queues that had the same name; 0: unknown
	position model.Position // where the message was last seen
	origin   uint64         // see backend.Locator.Origin
}

type queueID = model.QueueID

func locatorAt(queue string, id queueID, p model.Position, origin uint64) Locator {
	return Locator{Queue: queue, Seq: p.Number(), id: id, position: p, origin: origin}
}

// plain converts l for the backend. It drops the position if the caller has changed Seq.
func (l Locator) plain() backend.Locator {
	if l.position.Number() != l.Seq {
		l.position = model.Position{Seq: l.Seq}
	}
	return backend.Locator{Queue: l.Queue, QueueID: l.id, Position: l.position, Origin: l.origin}
}

// Token encodes l, without its Queue, as a short URL-safe string. ParseLocator decodes it in any process of the same release.
func (l Locator) Token() string {
	if l.position.State == 0 || l.position.Number() != l.Seq {
		return strconv.FormatUint(l.Seq, 10)
	}
	var buf [64]byte
	token := "m" + base64.RawURLEncoding.EncodeToString(l.position.AppendTo(binary.AppendUvarint(buf[:0], uint64(l.id))))
	if l.origin != 0 {
		return "b" + strconv.FormatUint(l.origin, 16) + token
	}
	return token
}

// ParseLocator returns the Locator for a token from Locator.Token, or for a decimal Locator.Seq. Any other token is an *InvalidError.
func ParseLocator(queue, token string) (Locator, error) {
	if seq, err := strconv.ParseUint(token, 10, 63); err == nil && seq > 0 {
		return Locator{Queue: queue, Seq: seq}, nil
	}
	prefix, text, ok := strings.Cut(token, "m")
	var origin uint64
	if prefix != "" {
		digits, marked := strings.CutPrefix(prefix, "b")
		parsed, err := strconv.ParseUint(digits, 16, 64)
		origin = parsed
		ok = ok && marked && err == nil
	}
	if ok {
		b, err := base64.RawURLEncoding.DecodeString(text)
		if id, size := binary.Uvarint(b); err == nil && size > 0 && uint64(queueID(id)) == id {
			if p, ok := model.DecodePosition(b[size:]); ok {
				return locatorAt(queue, queueID(id), p, origin), nil
			}
		}
	}
	return Locator{}, engine.Invalid("Locator", "%.80q is neither the token nor the number of a message", token)
}

// Mark is a position in the arrival order of a queue: the highest Locator.Seq at some moment. The zero value precedes all messages.
type Mark struct {
	Seq          uint64
	TransientSeq uint64 // for the transient messages of a durable queue, which are numbered separately
	Shards       string // for a sharded queue, instead of the other fields: the marks of all shards, as digits and dots
}

// Covers reports whether the message l had arrived when m was taken.
func (m Mark) Covers(l Locator) bool { return l.Seq <= backend.Mark(m).Last(l.id, l.Seq) }

// Mark returns the current end of a queue, for BrowseOptions.Since. Errors: ErrNotFound, ErrLocked, ErrClosed or ctx.Err().
func (b *Broker) Mark(ctx context.Context, queue string) (Mark, error) {
	m, err := b.backend.Mark(ctx, queue)
	if err != nil {
		return Mark{}, errorf("queue %.255q: %w", queue, err)
	}
	return Mark(m), nil
}

// describe adds the operation and the message to a non-nil err.
func (l Locator) describe(op string, err error) error {
	if err == nil {
		return nil
	}
	return errorf("%s message %d of %.255q: %w", op, l.Seq, l.Queue, err)
}
