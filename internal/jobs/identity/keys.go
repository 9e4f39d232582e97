package identity

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strconv"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// OfDurableJob returns what tells a durable job from all others. The ack that releases a step of a flow has no fsync, so after a power cut
// the step may arrive again, with another origin. The run of its flow is durable.
func OfDurableJob(m *model.Message, j model.Journal) string {
	run := model.RunOf(m.Headers)
	switch {
	case !IsStep(m):
		return fmt.Sprintf("job %x %d:%s", j.Origin(), len(m.ID), m.ID)
	case j.Generation() > 0:
		return fmt.Sprintf("step %x.%d %d:%s", run, j.Generation(), len(m.ID), m.ID)
	default:
		return fmt.Sprintf("step %x %d:%s", run, len(m.ID), m.ID)
	}
}

// RunKey is durable.Run.Key for a result of OfDurableJob.
func RunKey(job, name string) string {
	sum := sha256.Sum256([]byte(job + name))
	return hex.EncodeToString(sum[:16])
}

// OnceKey returns the key by which Once records a message that has arrived in a queue at some time.
func OnceKey(queue string, m *model.Message, arrived time.Time) []byte {
	if GoesByArrival(m) {
		return Digest(queue, m.ID, strconv.FormatInt(arrived.UnixNano(), 10))
	}
	return RowKey(queue, m)
}

// RowKey is OnceKey for a message that has come through an outbox, or whose ID is not derived from its arguments.
func RowKey(queue string, m *model.Message) []byte {
	return Digest(queue, m.ID, headerText(m.Headers, RowHeader), headerText(m.Headers, model.FlowRunHeader))
}

// StepKey returns the key by which Once records a step of a durable job. job is a result of OfDurableJob.
func StepKey(job, step string) []byte { return Digest("", "step", job, step) }

// OriginKey returns the second key of a message that GoesByArrival. The time of arrival that a handler sees follows the wall clock of its
// process, so it changes with each correction and differs between machines. The origin of the journal does not.
func OriginKey(queue string, m *model.Message, j model.Journal) []byte {
	return Digest("", "origin", queue, m.ID, strconv.FormatUint(j.Origin(), 16))
}

// GoesByArrival reports whether m is a unique job from outside the outbox. Nothing in such a message tells its runs apart.
func GoesByArrival(m *model.Message) bool { return IsUniqueID(m.ID) && !HasOwnID(m) }

// HasOwnID reports whether m came through an outbox, and other rows may have its ID.
func HasOwnID(m *model.Message) bool {
	row := headerText(m.Headers, RowHeader)
	return row != "" && row != m.ID
}

// InboxKey returns the key under which an inbox remembers a message. A flow that reuses an ID has steps with the same message IDs as the
// earlier flow, so the key of a step includes the run of its flow. An inbox records a message together with its ack, so an OnEnd that
// arrives after that belongs to a later end.
func InboxKey(m *model.Message, arrived time.Time) string {
	if _, _, ok := StepOrCopyOf(m); !ok {
		return m.ID
	}
	key := fmt.Sprintf("\x00step %x of run %x", sha256.Sum256([]byte(m.ID)), model.RunOf(m.Headers))
	if _, isOnEnd := FlowOfOnEnd(m); isOnEnd {
		key += fmt.Sprintf(" at %x", arrived.UnixNano())
	}
	return key
}

// Digest returns a hash of the parts.
func Digest(parts ...string) []byte {
	var text []byte
	for _, part := range parts {
		text = binary.AppendUvarint(text, uint64(len(part)))
		text = append(text, part...)
	}
	sum := sha256.Sum256(text)
	return sum[:16]
}

func headerText(headers map[string]any, name string) string {
	switch v := headers[name].(type) {
	case string:
		return v
	case []byte:
		return string(v)
	case int64:
		return strconv.FormatInt(v, 10)
	case uint64:
		return strconv.FormatUint(v, 10)
	}
	return ""
}
