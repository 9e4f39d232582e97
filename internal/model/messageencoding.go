package model

import (
	"bytes"
	"time"

	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// A message in a command, behind the queue ids:
//
//	flags        uvarint   which of the optional fields are there
//	priority     1 byte
//	ttl          uvarint, nanoseconds; 0: NoWait     if FlagTTL
//	ready at     varint, an instant                  if FlagReadyAt; a time of day if FlagTimeOfDay, else one of the proposer
//	group        length and bytes                    if FlagGroup
//	saved        uvarint, by how much the body is shorter if FlagCompressed
//	stamp        see Stamp.AppendTo                  if FlagStamp
//	job          see appendJob                       if FlagJob
//	id           length and bytes if FlagGivenID, else the 16 bytes that the broker made
//	exchange     length and bytes
//	routing key  length and bytes
//	timestamp    varint, nanoseconds                 if FlagTimestamp
//	headers      length and bytes, see route.AppendHeaders if FlagHeaders
//	properties   length and bytes                    if FlagProperties
//	more keys    length and bytes, see appendKeys    if FlagMoreKeys
//	deaths       length and bytes, see appendDeaths  if FlagDeaths
//	body         the rest; if FlagCompressed one block of S2, see package payload
const (
	FlagGivenID uint64 = 1 << iota
	FlagTimestamp
	FlagHeaders
	FlagDeaths
	FlagTTL
	FlagReadyAt
	FlagGroup
	FlagCompressed
	FlagTimeOfDay
	FlagStamp
	FlagJob
	FlagProperties
	FlagMoreKeys
	FlagsKnown = 1<<iota - 1 // all of them
)

// Attributes are the fields of an encoded message that decide what a queue does with it. They come first, so that the machine need not
// decode the rest.
type Attributes struct {
	Flags    uint64
	Priority uint8
	TTL      time.Duration
	ReadyAt  Instant // 0: at once
	Part     uint8   // its number in a transaction, and else 0; set by the caller
	Group    []byte  // a slice of the command
	Saved    int     // bytes that compression has saved; 0: the body is not compressed
	Stamp    Stamp   // if FlagStamp
	Job      []byte  // if FlagJob, see DecodeJob; a slice of the command
}

// Decode reads the attributes that AppendMessage wrote into a, which must be the zero value. Like Envelope.Decode, it fills in the caller's
// value: each message is decoded several times, and returning so large a struct would cost more than decoding it.
func (a *Attributes) Decode(r *wire.Reader) {
	a.Flags = r.Uvarint()
	if a.Flags&^FlagsKnown != 0 {
		r.Fail()
	}
	a.Priority = r.Byte()
	if a.Flags&FlagTTL != 0 {
		ttl := r.Uvarint()
		if ttl > uint64(MaxDelay) {
			r.Fail()
		}
		a.TTL = time.Duration(ttl)
		if ttl == 0 {
			a.TTL = NoWait
		}
	}
	if a.Flags&FlagReadyAt != 0 {
		a.ReadyAt = Instant(r.Varint())
		if a.ReadyAt == 0 {
			r.Fail()
		}
	} else if a.Flags&FlagTimeOfDay != 0 {
		r.Fail()
	}
	if a.Flags&FlagGroup != 0 {
		a.Group = r.Bytes()
		if len(a.Group) == 0 || len(a.Group) > route.MaxNameBytes {
			r.Fail()
		}
	}
	if a.Flags&FlagCompressed != 0 {
		a.Saved = int(min(r.Uvarint(), MaxBodyBytes+1))
		if a.Saved > MaxBodyBytes || a.Saved <= a.compressedCost() {
			r.Fail()
			a.Saved = 0
		}
	}
	if a.Flags&FlagStamp != 0 {
		a.Stamp = DecodeStamp(r)
	}
	if a.Flags&FlagJob != 0 {
		a.Job = r.Bytes()
		if _, _, ok := DecodeJob(a.Job); !ok {
			r.Fail()
		}
	}
}

// compressedCost returns how many bytes the attributes have grown because the body is compressed.
func (a *Attributes) compressedCost() int {
	return wire.UvarintLen(a.Flags) - wire.UvarintLen(a.Flags&^FlagCompressed) + wire.UvarintLen(uint64(a.Saved))
}

// UncompressedSize converts the size of an encoded message with these attributes to what it would be without compression. Queues count that
// size.
func (a *Attributes) UncompressedSize(size int) uint32 {
	if a.Flags&FlagCompressed == 0 {
		return uint32(size)
	}
	return uint32(size + a.Saved - a.compressedCost())
}

// Overhead returns the part of the uncompressed size of a message that is not its body. rest is behind its attributes.
func (a *Attributes) Overhead(size uint32, rest wire.Reader) uint32 {
	e := Envelope{Attributes: *a}
	e.DecodeAfterAttributes(&rest)
	return size - min(size, uint32(len(e.Body)+a.Saved))
}

// Compressed is a compressed body as a log keeps it.
type Compressed struct {
	Block  []byte // one block of S2, which begins with the length of the body
	Saved  int    // by how many bytes Block is shorter than the body
	Memory []byte // the buffer that holds Block, for reuse
}

// AppendMessage appends m and its history of deaths to a command. made is the generated id, which is stored if m has no ID.
func AppendMessage(dst []byte, m *Message, made MessageID, deaths []Death) []byte {
	return AppendCompressed(dst, m, nil, made, deaths)
}

// AppendCompressed is AppendMessage for a message whose body is in c. If c is nil, the body is in m.
func AppendCompressed(dst []byte, m *Message, c *Compressed, made MessageID, deaths []Death) []byte {
	return AppendResumed(dst, m, c, made, deaths, Carried{})
}

// Carried is the state of a job that moves with its message from one queue to another.
type Carried struct {
	Progress string  // see Progress.Encode
	Journal  Journal // without a pending entry
	Attempts Attempts
}

// AppendResumed is AppendCompressed for a message that carries the state of its job.
func AppendResumed(dst []byte, m *Message, c *Compressed, made MessageID, deaths []Death, job Carried) []byte {
	return appendEncoded(dst, m, c, made, deaths, job, m.EncodedHeaders())
}

// EncodedHeaders returns the valid headers and the timeout of m as they are stored; nil if it has none.
func (m *Message) EncodedHeaders() []byte {
	if len(m.Headers) == 0 && m.Timeout == 0 {
		return nil
	}
	return route.AppendHeaders(nil, m.storedHeaders())
}

// AppendStep is AppendCompressed for a message with an ID. It stores headers, a result of EncodedHeaders, in place of those of m.
func AppendStep(dst []byte, m *Message, c *Compressed, headers []byte) []byte {
	return appendEncoded(dst, m, c, MessageID{}, nil, Carried{}, headers)
}

func appendEncoded(dst []byte, m *Message, c *Compressed, made MessageID, deaths []Death, job Carried, headers []byte) []byte {
	head, body := appendHead(dst, m, c, made, deaths, job, headers)
	return append(head, body...)
}

// AppendHead is AppendCompressed for a new message, but returns the stored body, which comes last, instead of appending it.
func AppendHead(dst []byte, m *Message, c *Compressed, made MessageID) (head, body []byte) {
	return appendHead(dst, m, c, made, nil, Carried{}, m.EncodedHeaders())
}

func appendHead(dst []byte, m *Message, c *Compressed, made MessageID, deaths []Death, job Carried, headers []byte) (head, body []byte) {
	flags := uint64(0)
	if m.OwnRetries() || job != (Carried{}) {
		flags |= FlagJob
	}
	if c != nil {
		flags |= FlagCompressed
	}
	if made.Stamp != nil {
		flags |= FlagStamp
	}
	if m.ID != "" {
		flags |= FlagGivenID
	}
	if !m.Timestamp.IsZero() {
		flags |= FlagTimestamp
	}
	if headers != nil {
		flags |= FlagHeaders
	}
	if len(deaths) > 0 {
		flags |= FlagDeaths
	}
	if len(m.Properties) > 0 {
		flags |= FlagProperties
	}
	if len(m.MoreKeys) > 0 {
		flags |= FlagMoreKeys
	}
	readyAt := Instant(0)
	if !m.DeliverAt.IsZero() {
		readyAt = Instant(m.DeliverAt.UnixNano())
	}
	if readyAt != 0 {
		flags |= FlagReadyAt
		if m.Timed() {
			flags |= FlagTimeOfDay
		}
	}
	if m.TTL != 0 {
		flags |= FlagTTL
	}
	if m.GroupID != "" {
		flags |= FlagGroup
	}
	dst = append(wire.AppendUvarint(dst, flags), m.Priority)
	if m.TTL != 0 {
		dst = wire.AppendUvarint(dst, uint64(max(m.TTL, 0)))
	}
	if readyAt != 0 {
		dst = wire.AppendVarint(dst, int64(readyAt))
	}
	if m.GroupID != "" {
		dst = wire.AppendString(dst, m.GroupID)
	}
	if c != nil {
		dst = wire.AppendUvarint(dst, uint64(c.Saved))
	}
	if made.Stamp != nil {
		dst = made.Stamp.AppendTo(dst)
	}
	if flags&FlagJob != 0 {
		dst = appendJob(dst, m, job)
	}
	if m.ID != "" {
		dst = wire.AppendString(dst, m.ID)
	} else {
		dst = wire.AppendUint64(dst, made.Instance)
		dst = wire.AppendUint64(dst, made.Number)
	}
	dst = wire.AppendString(dst, m.Exchange)
	dst = wire.AppendString(dst, m.RoutingKey)
	if flags&FlagTimestamp != 0 {
		dst = wire.AppendVarint(dst, m.Timestamp.UnixNano())
	}
	if flags&FlagHeaders != 0 {
		dst = wire.AppendBytes(dst, headers)
	}
	if flags&FlagProperties != 0 {
		dst = wire.AppendBytes(dst, m.Properties)
	}
	if flags&FlagMoreKeys != 0 {
		dst = wire.AppendBytes(dst, appendKeys(nil, m.MoreKeys))
	}
	if flags&FlagDeaths != 0 {
		var room [256]byte // most histories fit, and then need no allocation
		dst = wire.AppendBytes(dst, appendDeaths(room[:0], deaths))
	}
	if c != nil {
		return dst, c.Block
	}
	return dst, m.Body
}

// appendJob appends the field that FlagJob announces: the retry policy and the progress, each with its length, and then the journal. If
// there are attempts, they come first, behind attemptsMark and their length.
func appendJob(dst []byte, m *Message, job Carried) []byte {
	var field []byte
	if job.Attempts != "" {
		field = wire.AppendString([]byte(attemptsMark), string(job.Attempts))
	}
	field = wire.AppendString(wire.AppendBytes(field, m.retryPolicy().appendTo(nil)), job.Progress)
	return wire.AppendBytes(dst, append(field, job.Journal...))
}

// attemptsMark is a length of 0 in two bytes, which no encoder writes for a retry policy.
const attemptsMark = "\x80\x00"

// cutAttempts returns the attempts in the field that FlagJob announces, and a reader for what follows them.
func cutAttempts(b []byte) (attempts Attempts, rest wire.Reader) {
	b, has := bytes.CutPrefix(b, []byte(attemptsMark))
	rest = wire.NewReader(b)
	if has {
		attempts = Attempts(text(rest.Bytes()))
	}
	if has && attempts == "" {
		rest.Fail()
	}
	return attempts, rest
}

// CarriedAttempts returns the attempts in the valid field that FlagJob announces. They share the memory of b.
func CarriedAttempts(b []byte) Attempts {
	attempts, _ := cutAttempts(b)
	return attempts
}

// DecodeJob reads the field that FlagJob announces. It returns false if the content is invalid or empty.
func DecodeJob(b []byte) (retry, progress []byte, ok bool) {
	attempts, r := cutAttempts(b)
	if attempts != "" && !attempts.validCarried() {
		r.Fail()
	}
	retry, progress = r.Bytes(), r.Bytes()
	ok = r.Err() == nil && len(attempts)+len(retry)+len(progress)+r.Len() > 0 && ValidRetry(retry) && ValidProgress(progress)
	if ok && r.Len() > 0 {
		journal := Journal(text(r.Rest()))
		_, pending := journal.Pending()
		ok = journal.Valid() && !pending
	}
	return retry, progress, ok
}

// CarriedJournal returns a copy of the journal in the valid field that FlagJob announces, or "".
func CarriedJournal(b []byte) Journal {
	_, r := cutAttempts(b)
	r.Bytes()
	r.Bytes()
	return Journal(r.Rest())
}
