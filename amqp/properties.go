package amqp

import (
	"cmp"
	"math"
	"strconv"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpprop"
)

// A message keeps its AMQP properties in Message.Properties. They are stored, so this format must stay readable:
//
//	version (1 byte) | the property flags and the property list of a content header, as on the wire
//
// Version 1 comes from a client. The rules of setProperties and copiedHeaders are part of it, because a delivery uses them to detect what
// Go code has changed. Version 2 comes from WithProperties, and has only the properties that have no field in Message. A value that does
// not parse belongs to another protocol, and is not passed to clients.
const (
	fromClient = 1
	fromGo     = 2
)

func storedForm(encoded []byte) []byte {
	return append(append(make([]byte, 0, 1+len(encoded)), fromClient), encoded...)
}

// storedProperties parses Message.Properties into p, and returns the encoded properties if they are from a client.
func storedProperties(m *bourse.Message, p *frame.Properties) []byte {
	stored := m.Properties
	switch {
	case len(stored) == 0 || stored[0] != fromClient && stored[0] != fromGo || p.Parse(stored[1:]) != nil:
		*p = frame.Properties{}
	case stored[0] == fromClient:
		return stored[1:]
	}
	return nil
}

// setProperties sets the fields of m that follow from the properties of a publish.
//
// The delivery mode does not set Message.Transient. RabbitMQ's quorum queues store every message, and its classic queues move a backlog to
// disk, whereas a transient message stays in memory. So the queue alone decides whether a message is stored.
func setProperties(m *bourse.Message, p *frame.Properties) error {
	m.Priority = uint8(p.Number(frame.Priority))
	if amqpprop.IsName(p[frame.MessageID]) {
		m.ID = string(p[frame.MessageID])
	}
	var valid bool
	m.TTL, valid = ttlOf(p)
	if !valid {
		return refuse(preconditionFailed, "invalid expiration '%s'", p[frame.Expiration])
	}
	m.Timestamp = timestampOf(p)
	if len(p[frame.Headers]) == 0 { // copiedHeaders sets up a table of names, even for no headers
		return nil
	}
	for name, v := range copiedHeaders(p[frame.Headers]) {
		if m.Headers == nil {
			m.Headers = map[string]any{}
		}
		m.Headers[string(name)], _ = headerValue(v)
	}
	return nil
}

func ttlOf(p *frame.Properties) (_ time.Duration, valid bool) {
	if p[frame.Expiration] == nil {
		return 0, true
	}
	millis, err := strconv.ParseInt(string(p[frame.Expiration]), 10, 64)
	valid = err == nil && millis >= 0 && millis <= bourse.MaxDelay.Milliseconds()
	return cmp.Or(time.Duration(millis)*time.Millisecond, bourse.NoWait), valid
}

// timestampOf returns the zero time if p has none that Message.Timestamp can hold.
func timestampOf(p *frame.Properties) (t time.Time) {
	if seconds := p.Number(frame.Timestamp); p[frame.Timestamp] != nil && seconds <= math.MaxInt64/uint64(time.Second) {
		t = time.Unix(int64(seconds), 0)
	}
	return t
}

// setDelay follows RabbitMQ's plugin: the delay may be a number or a string, and anything else is no delay.
func setDelay(m *bourse.Message, v frame.Value) error {
	millis, ok := v.Float()
	if n, isInt := v.Int(); isInt {
		millis = float64(n)
	} else if !ok {
		millis, _ = strconv.ParseFloat(v.Text(), 64) // 0 if it is no number
	}
	switch {
	case millis > float64(bourse.MaxDelay.Milliseconds()):
		return refuse(preconditionFailed, "x-delay is larger than the limit of %d", bourse.MaxDelay.Milliseconds())
	case millis >= 1:
		m.Delay = time.Duration(millis) * time.Millisecond
	}
	return nil
}

// setDeliveryTime follows RabbitMQ 4.4: the time is an integer of milliseconds since 1970 or a timestamp, and anything else is no delay.
func setDeliveryTime(m *bourse.Message, v frame.Value, now time.Time) error {
	millis, _ := v.Int() // 0 if it is no integer
	if seconds, ok := v.Seconds(); ok {
		millis = int64(min(uint64(seconds), math.MaxInt64/1000)) * 1000 // a timestamp has no sign
	}
	switch {
	case millis > now.Add(bourse.MaxDelay).UnixMilli():
		return refuse(preconditionFailed, "x-opt-delivery-time is more than ten years ahead; its unit is milliseconds since 1970")
	case millis > 0:
		m.DeliverAt = time.UnixMilli(millis)
	}
	return nil
}

// The encoded delivery modes. They are shared, and never modified.
var transientMode, persistentMode = []byte{1}, []byte{2}

// encodeProperties returns the encoded properties of m for a client. Usually these are the stored bytes, unchanged. Others use the
// memory of buffer if they fit.
func encodeProperties(buffer []byte, m *bourse.Message, deaths []bourse.Death) []byte {
	var p frame.Properties
	encoded := storedProperties(m, &p)
	if encoded == nil {
		p[frame.DeliveryMode] = persistentMode
		if m.Transient {
			p[frame.DeliveryMode] = transientMode
		}
	}
	fields := mergeFields(&p, m, encoded == nil)
	fields = mergeGroup(&p, m.GroupID) || fields
	headers, changed := mergeHeaders(p[frame.Headers], m.Headers)
	if encoded != nil && !fields && !changed && len(deaths) == 0 {
		return encoded
	}
	p[frame.Headers] = withDeaths(headers, deaths)
	return p.Append(buffer[:0])
}

// mergeFields updates the properties that differ from the fields of m, for example after an edit, or in a dead letter, which has lost its
// TTL. An ID that the broker has generated for a client's message does not count as a difference.
func mergeFields(p *frame.Properties, m *bourse.Message, ofGo bool) (changed bool) {
	if id := p[frame.MessageID]; string(id) != m.ID && m.ID != "" && (ofGo || amqpprop.IsName(id)) {
		p[frame.MessageID] = []byte(m.ID)
		changed = true
	}
	if p.Number(frame.Priority) != uint64(m.Priority) {
		p.SetNumber(frame.Priority, uint64(m.Priority))
		changed = true
	}
	if !timestampOf(p).Equal(m.Timestamp) {
		p[frame.Timestamp] = nil
		changed = true
		if m.Timestamp.Unix() >= 0 {
			p.SetNumber(frame.Timestamp, uint64(m.Timestamp.Unix()))
		}
	}
	if ttl, _ := ttlOf(p); ttl != m.TTL {
		p[frame.Expiration] = nil
		changed = true
		if m.TTL != 0 {
			p[frame.Expiration] = []byte(expirationOf(m.TTL))
		}
	}
	return changed
}

// expirationOf formats a TTL in milliseconds. It rounds up, because "0" means bourse.NoWait.
func expirationOf(ttl time.Duration) string {
	return strconv.FormatInt((ttl + time.Millisecond - 1).Milliseconds(), 10)
}

// Properties are the AMQP properties that have no field in bourse.Message. Each has at most 255 bytes, and "" means absent.
//
// The properties message-id, priority, timestamp and expiration are the fields ID, Priority, Timestamp and TTL. An ID or a time that
// Message cannot hold is only passed on to AMQP consumers. If Go code changes such a field or a header, AMQP consumers get the change, but
// a client's message without a message-id gets none. A client's delivery-mode does not set Transient; a Transient message from Go is
// delivered with mode 1.
type Properties struct {
	ContentType, ContentEncoding string
	// ReplyTo names the queue for the answer, which usually carries the request's CorrelationID.
	ReplyTo, CorrelationID string
	Type, AppID            string
	UserID                 string // in a message from a client, the server has checked it against the login; see Access.Impersonate
}

func (p *Properties) fields() map[frame.Property]*string {
	return map[frame.Property]*string{
		frame.ContentType: &p.ContentType, frame.ContentEncoding: &p.ContentEncoding, frame.ReplyTo: &p.ReplyTo,
		frame.CorrelationID: &p.CorrelationID, frame.MessageType: &p.Type, frame.AppID: &p.AppID, frame.UserID: &p.UserID,
	}
}

// PropertiesOf returns the properties that an AMQP client or WithProperties gave m. Any other message has none.
func PropertiesOf(m bourse.Message) (p Properties) {
	var stored frame.Properties
	storedProperties(&m, &stored)
	for i, field := range p.fields() {
		*field = string(stored[i])
	}
	return p
}

// WithProperties returns m with p as its properties, for AMQP consumers. If m came from an AMQP client, its other properties stay. The
// error is a *bourse.InvalidError for a property of more than 255 bytes.
func WithProperties(m bourse.Message, p Properties) (bourse.Message, error) {
	var all frame.Properties
	version := byte(fromClient)
	if storedProperties(&m, &all) == nil {
		version = fromGo
	}
	for i, field := range p.fields() {
		if len(*field) > frame.MaxShort {
			return m, invalid("Properties", "%.20q… has %d bytes, the limit is %d", *field, len(*field), frame.MaxShort)
		}
		all[i] = nil
		if *field != "" {
			all[i] = []byte(*field)
		}
	}
	m.Properties = all.Append([]byte{version})
	return m, nil
}
