package backend

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"sync"

	"github.com/boursemq/bourse/internal/model"
)

// IDSource generates random message IDs. Programs give IDs to their users, who ask for a result by them. So an ID must tell nothing about
// another. Asking crypto/rand for each would slow a publish by several percent, so they are cut from a key stream of AES.
//
// The zero value is ready for use, by one goroutine at a time.
type IDSource struct {
	stream cipher.Stream
	left   int // bytes at the start of buffer that no ID has used
	buffer [32 * model.GeneratedIDBytes]byte
}

// Next returns a new ID, without a stamp.
func (s *IDSource) Next() model.MessageID {
	if s.left == 0 {
		s.refill()
	}
	s.left -= model.GeneratedIDBytes
	return idOf(s.buffer[s.left:])
}

func (s *IDSource) refill() {
	if s.stream == nil {
		key := make([]byte, 16)
		_, _ = rand.Read(key)          // it never fails
		block, _ := aes.NewCipher(key) // the size of the key is valid
		s.stream = cipher.NewCTR(block, make([]byte, aes.BlockSize))
	}
	clear(s.buffer[:])
	s.stream.XORKeyStream(s.buffer[:], s.buffer[:])
	s.left = len(s.buffer)
}

var idSources = sync.Pool{New: func() any { return new(IDSource) }}

// BorrowIDSource returns a source for the caller alone, until it calls Release.
func BorrowIDSource() *IDSource {
	s, _ := idSources.Get().(*IDSource) // the pool holds nothing else
	return s
}

// Release returns a borrowed source.
func (s *IDSource) Release() { idSources.Put(s) }

// NewMessageID returns one ID from a borrowed source.
func NewMessageID() model.MessageID {
	s := BorrowIDSource()
	id := s.Next()
	s.Release()
	return id
}

func idOf(random []byte) model.MessageID {
	return model.MessageID{Instance: binary.LittleEndian.Uint64(random), Number: binary.LittleEndian.Uint64(random[8:])}
}

// idInTransaction returns the ID of message i in a client's transaction. Client and server must agree on the formula, so it never changes.
func idInTransaction(seed model.MessageID, i int) model.MessageID {
	var input [24]byte
	binary.LittleEndian.PutUint64(input[:], seed.Instance)
	binary.LittleEndian.PutUint64(input[8:], seed.Number)
	binary.LittleEndian.PutUint64(input[16:], uint64(i))
	sum := sha256.Sum256(input[:])
	return idOf(sum[:])
}

// WithGeneratedIDs returns a copy of a client's transaction in which every message has an ID. seed comes from an IDSource, and is
// passed to Relayer.RelayAtomic as first.
//
// The shard of a message depends on its ID, and only that shard recognises a resend. So the client chooses the IDs. It sends them as text,
// because a server of a4fbc666 would count on from first.
func WithGeneratedIDs(ms []model.Message, seed model.MessageID) []model.Message {
	ms = slices.Clone(ms)
	for i := range ms {
		if ms[i].ID == "" {
			ms[i].ID = idInTransaction(seed, i).String()
		}
	}
	return ms
}

// SplitGeneratedIDs undoes WithGeneratedIDs, since Dedup and routing treat a generated ID differently from a given one. It returns a copy
// of the messages, and the generated ID and the stamp of each.
//
// A client of a4fbc666 sends messages without an ID. They count on from first, as on a server that may have stored them already.
func SplitGeneratedIDs(ms []model.Message, first model.MessageID) ([]model.Message, []model.MessageID) {
	ms = slices.Clone(ms)
	ids := make([]model.MessageID, len(ms))
	stamps := make([]model.Stamp, len(ms))
	for i := range ms {
		ids[i] = idInTransaction(first, i)
		switch ms[i].ID {
		case "":
			ids[i] = model.MessageID{Instance: first.Instance, Number: first.Number + uint64(i)}
		case ids[i].String():
			ms[i].ID = ""
		}
		stamps[i] = *first.Stamp
		stamps[i].Seq += uint64(i)
		ids[i].Stamp = &stamps[i]
	}
	return ms, ids
}
