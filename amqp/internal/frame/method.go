package frame

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// ErrUnknownMethod is the error for an ID that this package does not know. It matches ErrMalformed.
var ErrUnknownMethod = fmt.Errorf("%w: unknown method", ErrMalformed)

// Method is any method with its arguments. Method.layout lists the fields that each ID uses; the other fields are ignored.
type Method struct {
	ID ID

	Exchange    string // the source, in exchange.bind and exchange.unbind
	Destination string
	Queue       string
	RoutingKey  string
	ConsumerTag string
	Type        string // of an exchange
	Table       Table  // the arguments, or the properties of a peer

	DeliveryTag   uint64
	Messages      uint32
	Consumers     uint32
	PrefetchSize  uint32
	PrefetchCount uint16

	Passive, Durable, Exclusive, AutoDelete, Internal, NoWait bool
	IfUnused, IfEmpty, NoLocal, NoAck, Global, Active         bool
	Mandatory, Immediate, Redelivered, Multiple, Requeue      bool

	Code   uint16
	Text   string // the text of a reply, or a reason
	Failed ID     // the method that caused a close

	Major, Minor uint8
	Mechanism    string // in connection.start, a list
	Locale       string // in connection.start, a list
	Secret       []byte // a challenge, a response or a new secret
	VHost        string
	ChannelMax   uint16
	FrameMax     uint32
	Heartbeat    uint16 // in seconds
}

// Decode reads the payload of a method frame. It sets only the fields of that method, and keeps a string that already has the right value.
// A reused Method therefore allocates nothing for consecutive publishes with the same exchange and routing key. Table and Secret point into
// payload.
func (m *Method) Decode(payload []byte) error {
	c := codec{in: cursor{rest: payload}}
	m.ID = ID(c.in.number(4))
	switch known := m.layout(&c); {
	case !known && !c.in.short:
		return fmt.Errorf("%w %v", ErrUnknownMethod, m.ID)
	case !c.in.exact():
		return malformed("the arguments of method %v have the wrong size", m.ID)
	}
	return c.err
}

// Append appends m as a method frame. It panics for an unknown ID.
func (m *Method) Append(dst []byte, channel uint16) []byte {
	c := codec{encoding: true, out: binary.BigEndian.AppendUint32(AppendHead(dst, TypeMethod, channel, 0), uint32(m.ID))}
	if !m.layout(&c) {
		panic(errors.New("frame: encoding the unknown method " + m.ID.String()))
	}
	binary.BigEndian.PutUint32(c.out[len(dst)+3:], uint32(len(c.out)-len(dst)-HeadBytes))
	return append(c.out, End)
}

// layout passes the fields of m to c in their order on the wire, so that encoding and decoding cannot disagree.
func (m *Method) layout(c *codec) (known bool) {
	switch m.ID {
	case ConnectionStart:
		number(c, &m.Major, 1)
		number(c, &m.Minor, 1)
		c.table(&m.Table)
		c.long(&m.Mechanism)
		c.long(&m.Locale)
	case ConnectionStartOk:
		c.table(&m.Table)
		c.short(&m.Mechanism)
		c.bytes(&m.Secret)
		c.short(&m.Locale)
	case ConnectionSecure, ConnectionSecureOk:
		c.bytes(&m.Secret)
	case ConnectionTune, ConnectionTuneOk:
		number(c, &m.ChannelMax, 2)
		number(c, &m.FrameMax, 4)
		number(c, &m.Heartbeat, 2)
	case ConnectionOpen:
		c.short(&m.VHost)
		c.reserved(1)
		c.bits()
	case ConnectionOpenOk, ChannelOpen, BasicGetEmpty:
		c.reserved(1)
	case ConnectionClose, ChannelClose:
		number(c, &m.Code, 2)
		c.short(&m.Text)
		number(c, &m.Failed, 4)
	case ConnectionBlocked:
		c.short(&m.Text)
	case ConnectionUpdateSecret:
		c.bytes(&m.Secret)
		c.short(&m.Text)
	case ChannelOpenOk:
		c.reserved(4)
	case ChannelFlow, ChannelFlowOk:
		c.bits(&m.Active)
	case AccessRequest:
		c.reserved(1)
		c.bits()
	case AccessRequestOk:
		ticket := uint16(1) // RabbitMQ's
		number(c, &ticket, 2)
	case ExchangeDeclare:
		c.ticket()
		c.short(&m.Exchange, &m.Type)
		c.bits(&m.Passive, &m.Durable, &m.AutoDelete, &m.Internal, &m.NoWait)
		c.table(&m.Table)
	case ExchangeDelete:
		c.ticket()
		c.short(&m.Exchange)
		c.bits(&m.IfUnused, &m.NoWait)
	case ExchangeBind, ExchangeUnbind:
		c.ticket()
		c.short(&m.Destination, &m.Exchange, &m.RoutingKey)
		c.bits(&m.NoWait)
		c.table(&m.Table)
	case QueueDeclare:
		c.ticket()
		c.short(&m.Queue)
		c.bits(&m.Passive, &m.Durable, &m.Exclusive, &m.AutoDelete, &m.NoWait)
		c.table(&m.Table)
	case QueueDeclareOk:
		c.short(&m.Queue)
		number(c, &m.Messages, 4)
		number(c, &m.Consumers, 4)
	case QueueBind:
		c.ticket()
		c.short(&m.Queue, &m.Exchange, &m.RoutingKey)
		c.bits(&m.NoWait)
		c.table(&m.Table)
	case QueueUnbind:
		c.ticket()
		c.short(&m.Queue, &m.Exchange, &m.RoutingKey)
		c.table(&m.Table)
	case QueuePurge:
		c.ticket()
		c.short(&m.Queue)
		c.bits(&m.NoWait)
	case QueueDelete:
		c.ticket()
		c.short(&m.Queue)
		c.bits(&m.IfUnused, &m.IfEmpty, &m.NoWait)
	case QueuePurgeOk, QueueDeleteOk:
		number(c, &m.Messages, 4)
	case BasicQos:
		number(c, &m.PrefetchSize, 4)
		number(c, &m.PrefetchCount, 2)
		c.bits(&m.Global)
	case BasicConsume:
		c.ticket()
		c.short(&m.Queue, &m.ConsumerTag)
		c.bits(&m.NoLocal, &m.NoAck, &m.Exclusive, &m.NoWait)
		c.table(&m.Table)
	case BasicConsumeOk, BasicCancelOk:
		c.short(&m.ConsumerTag)
	case BasicCancel:
		c.short(&m.ConsumerTag)
		c.bits(&m.NoWait)
	case BasicPublish:
		c.ticket()
		c.short(&m.Exchange, &m.RoutingKey)
		c.bits(&m.Mandatory, &m.Immediate)
	case BasicReturn:
		number(c, &m.Code, 2)
		c.short(&m.Text, &m.Exchange, &m.RoutingKey)
	case BasicDeliver:
		c.short(&m.ConsumerTag)
		number(c, &m.DeliveryTag, 8)
		c.bits(&m.Redelivered)
		c.short(&m.Exchange, &m.RoutingKey)
	case BasicGet:
		c.ticket()
		c.short(&m.Queue)
		c.bits(&m.NoAck)
	case BasicGetOk:
		number(c, &m.DeliveryTag, 8)
		c.bits(&m.Redelivered)
		c.short(&m.Exchange, &m.RoutingKey)
		number(c, &m.Messages, 4)
	case BasicAck:
		number(c, &m.DeliveryTag, 8)
		c.bits(&m.Multiple)
	case BasicReject:
		number(c, &m.DeliveryTag, 8)
		c.bits(&m.Requeue)
	case BasicNack:
		number(c, &m.DeliveryTag, 8)
		c.bits(&m.Multiple, &m.Requeue)
	case BasicRecover, BasicRecoverAsync:
		c.bits(&m.Requeue)
	case ConfirmSelect:
		c.bits(&m.NoWait)
	case ConnectionCloseOk, ConnectionUnblocked, ConnectionUpdateSecretOk, ChannelCloseOk, ExchangeDeclareOk, ExchangeDeleteOk,
		ExchangeBindOk, ExchangeUnbindOk, QueueBindOk, QueueUnbindOk, BasicQosOk, BasicRecoverOk, ConfirmSelectOk,
		TxSelect, TxSelectOk, TxCommit, TxCommitOk, TxRollback, TxRollbackOk:
	default:
		return false
	}
	return true
}

// codec either appends fields to out, or reads them from in.
type codec struct {
	encoding bool
	out      []byte
	in       cursor
	err      error // set if a decoded table is invalid
}

func number[T ~uint8 | ~uint16 | ~uint32 | ~uint64](c *codec, n *T, bytes int) {
	if c.encoding {
		c.out = appendNumber(c.out, uint64(*n), bytes)
	} else {
		*n = T(c.in.number(uint64(bytes)))
	}
}

// ticket writes or skips the reserved number with which many methods begin.
func (c *codec) ticket() {
	var unused uint16
	number(c, &unused, 2)
}

// reserved writes or skips a reserved string, whose length prefix has lengthBytes.
func (c *codec) reserved(lengthBytes int) {
	if c.encoding {
		c.out = appendNumber(c.out, 0, lengthBytes)
	} else {
		c.in.sized(uint64(lengthBytes))
	}
}

func (c *codec) short(all ...*string) {
	for _, s := range all {
		if c.encoding {
			c.out = appendShort(c.out, *s)
		} else if b := c.in.sized(1); string(b) != *s {
			*s = string(b)
		}
	}
}

func (c *codec) long(s *string) {
	if c.encoding {
		c.out = appendLong(c.out, *s)
	} else {
		*s = string(c.in.sized(4))
	}
}

func (c *codec) bytes(b *[]byte) {
	if c.encoding {
		c.out = appendLong(c.out, *b)
	} else {
		*b = c.in.sized(4)
		if len(*b) == 0 {
			*b = nil
		}
	}
}

func (c *codec) table(t *Table) {
	c.bytes((*[]byte)(t))
	if !c.encoding {
		c.err = t.Validate()
	}
}

// bits writes or reads one byte of flags, from the lowest bit up.
func (c *codec) bits(all ...*bool) {
	var packed uint8
	for i, b := range all {
		if *b {
			packed |= 1 << i
		}
	}
	number(c, &packed, 1)
	if !c.encoding {
		for i, b := range all {
			*b = packed&(1<<i) != 0
		}
	}
}
