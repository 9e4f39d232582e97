package outbox

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/model"
)

// The columns of a row:
//
//	seq          the order of the inserts. A number can be used again: by SQLite, or after a restore or a failover
//	id           16 bytes, so that a relay that has read an earlier row of that number does not delete this one; see origin.go
//	hold         0, or for a held row the set of rows with which it is retried; see held.go. Negative for a marked row; see marks.go
//	place        0, or for a held row its place in that set: its lane, or its seq if it has no lane
//	lane         0, or a hash of destination and group_id. The rows of a lane are published in the order of seq
//	own_id       NULL, or for a Message.ID that the outbox has not generated, a hash of destination and that ID; see Box.Wait
//	created      the time of the insert, in microseconds since the Unix epoch
//	size         the length of message
//	destination  the queue, or "exchange " and the exchange; for operators, like the next two
//	group_id     Message.GroupID
//	reason       why the row is held
//	message      a format byte, and the message in that format
type row struct {
	seq      int64
	id       []byte
	hold     int64
	place    int64
	lane     int64
	size     int64
	reason   string
	encoded  []byte // the column message
	laneHold int64  // for a new row, the hold of the earlier rows of its lane; 0 if none is held

	destination string
	mark        *mark // for a row that the broker has confirmed; nil: it can be deleted
}

// The formats of the column message. Rows outlive deploys, so a format never changes.
const (
	formatOld    = 0 // a row that was moved from the old example's table; see oldtables.go
	formatFields = 1 // package codec's encoding of a model.Message, which names each field
)

func newRowID() []byte {
	id := make([]byte, 16)
	_, _ = rand.Read(id) // it returns no error
	return id
}

// encode returns the column message for m, which is valid.
func encode(m *bourse.Message) []byte {
	dst := make([]byte, 1, 256+len(m.Body))
	dst[0] = formatFields
	return codec.Append(dst, *backend.MessageOf(m))
}

var errLaterRelease = errors.New("the row was written by a later release of bourse; upgrade this instance")

// decode is the inverse of encode. The result shares memory with encoded.
func decode(encoded []byte) (m bourse.Message, err error) {
	switch {
	case len(encoded) == 0:
		err = errors.New("it is empty")
	case encoded[0] == formatOld:
		m, err = decodeOld(encoded[1:])
	case encoded[0] == formatFields:
		*backend.MessageOf(&m), err = codec.DecodeArguments[model.Message](encoded[1:])
	default:
		return m, errLaterRelease
	}
	switch {
	case errors.Is(err, backend.ErrUnsupported):
		return m, errLaterRelease
	case err != nil:
		return m, fmt.Errorf("the row cannot be decoded: %w", err)
	}
	return m, nil
}

// destinationOf returns the column destination. It leaves out the routing key of an exchange, because the messages of a group must stay in
// order when different keys lead to one queue.
func destinationOf(m *bourse.Message) string {
	if m.Exchange != "" {
		return "exchange " + m.Exchange
	}
	return m.RoutingKey
}

func laneOf(m *bourse.Message) int64 {
	if m.GroupID == "" {
		return 0
	}
	return hashOf(destinationOf(m), m.GroupID)
}

// digest returns a hash of the parts. Rows store its results, so the formula never changes.
func digest(parts ...string) []byte { return identity.Digest(parts...) }

// hashOf returns a digest as a positive, even number.
func hashOf(parts ...string) int64 { return int64(binary.BigEndian.Uint64(digest(parts...))>>3+1) * 2 }

// insert adds the row for m, which is encoded.
func (b *Box) insert(ctx context.Context, tx Execer, id []byte, m *bourse.Message, encoded []byte, createdMicros int64) error {
	var ownID any
	if hasOwnID(m) {
		ownID = hashOf(destinationOf(m), m.ID)
	}
	_, err := tx.ExecContext(ctx, b.tables.insert, id, laneOf(m), ownID, createdMicros, int64(len(encoded)),
		columnText(destinationOf(m)), columnText(m.GroupID), encoded)
	return err
}

// columnText returns s in a form that every database stores as text.
func columnText(s string) string {
	return strings.ToValidUTF8(strings.ReplaceAll(s[:min(len(s), 900)], "\x00", "?"), "?")
}
