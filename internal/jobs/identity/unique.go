package identity

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"strings"

	"github.com/boursemq/bourse/internal/model"
)

// The ID of a unique job is uniquePrefix and 32 hexadecimal digits. In a message group, the last 8 are a checksum of the rest and the
// group, which shows whether the ID was derived for that group.
const (
	uniquePrefix  = "unique-"
	uniqueIDBytes = len(uniquePrefix) + 32
	checksumAt    = uniqueIDBytes - 8
)

// UniqueID returns the ID of a unique job. Queues remember these IDs and all releases must agree on them, so the formula never changes.
func UniqueID(kind string, key []byte, group string) string {
	h := sha256.New()
	_, _ = fmt.Fprintf(h, "%d:%s", len(kind), kind) // a hash returns no error
	_, _ = h.Write(key)
	id := uniquePrefix + hex.EncodeToString(h.Sum(nil)[:16])
	if group == "" {
		return id
	}
	return inGroup(id, group)
}

func inGroup(id, group string) string {
	head := (uniquePrefix + hex.EncodeToString(Digest(id, group)))[:checksumAt]
	return head + checksum(head, group)
}

func checksum(head, group string) string {
	return hex.EncodeToString(binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE([]byte(head+group))))
}

// IsUniqueID reports whether a Kind has derived an ID from the arguments, so that several runs share it.
func IsUniqueID(id string) bool {
	return len(id) == uniqueIDBytes && strings.HasPrefix(id, uniquePrefix)
}

// IsUniqueJob reports whether m is the job of a unique Kind. An AMQP client that passes such a job on has asked for nothing.
func IsUniqueJob(m *model.Message) bool {
	return IsUniqueID(m.ID) && len(m.Properties) == 0 && m.Kind() != ""
}

// PublishedID returns the ID with which m is published. That is m.ID, unless m is a unique job that has got its GroupID after its ID. It
// would otherwise be a duplicate of the same job in another group. A row of the outbox keeps the ID under which it is recorded.
func PublishedID(m *model.Message) string {
	if m.GroupID == "" || !IsUniqueJob(m) || m.Headers[RowHeader] != nil || m.ID[checksumAt:] == checksum(m.ID[:checksumAt], m.GroupID) {
		return m.ID
	}
	return inGroup(m.ID, m.GroupID)
}

// LacksDedup reports whether the unique job m must be refused, because q would run its duplicates. The queue of a delayed exchange only
// passes it on, and a subscriber that comes and goes must not be able to stop the publishers of an exchange.
func LacksDedup(m *model.Message, q *model.QueueDef) bool {
	return q.Dedup == model.Dedup{} && !q.IsDelayQueue() && (m.Exchange == "" || !q.Exclusive)
}
