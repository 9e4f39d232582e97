package model

import (
	"time"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// The encoding of declarations, for commands and checkpoints:
//
//	version 1 | count | count times: kind, then the fields in the order of the struct
//
// Strings and header sets start with their length, and numbers are varints. These layouts are frozen. A new setting of a
// queue gets a tag, see appendTagged, and another new field needs a new version or a flag.
const declarationVersion = 1

const (
	kindExchange = 1 + iota
	kindQueue
	kindBinding
	kindSchedule
)

// AppendDeclarations appends ds, which have passed ValidateDeclarations. For a removal, their names are enough.
func AppendDeclarations(dst []byte, ds []Declaration) []byte {
	return AppendDeclarationsCounted(dst, ds, func(Declaration) {})
}

// AppendDeclarationsCounted is AppendDeclarations, and calls before with each of ds.
func AppendDeclarationsCounted(dst []byte, ds []Declaration, before func(Declaration)) []byte {
	dst = append(dst, declarationVersion)
	dst = wire.AppendUvarint(dst, uint64(len(ds)))
	for _, d := range ds {
		before(d)
		switch d := d.(type) {
		case route.Exchange:
			dst = d.AppendTo(append(dst, kindExchange))
		case Settings:
			dst = d.AppendTo(append(dst, kindQueue))
		case route.Binding:
			dst = d.AppendTo(append(dst, kindBinding))
		case Schedule:
			dst = d.AppendTo(append(dst, kindSchedule))
		default:
			invariant.Check(false, "a %T among declarations to encode", d)
		}
	}
	return dst
}

// DecodeDeclarations reads what AppendDeclarations wrote. It checks only the form. Values are checked where they are used, so that an
// invalid one leads to an error answer and not to a panic. If the input does not decode, r fails and the result is nil.
func DecodeDeclarations(r *wire.Reader) []Declaration { return DecodeDeclarationsCounted(r, func() {}) }

// DecodeDeclarationsCounted is DecodeDeclarations, and calls each for every unit of its work.
func DecodeDeclarationsCounted(r *wire.Reader, each func()) []Declaration {
	if r.Byte() != declarationVersion {
		r.Fail()
	}
	n := r.Count(2)
	ds := make([]Declaration, 0, min(n, 1024))
	for range n {
		switch r.Byte() {
		case kindExchange:
			ds = append(ds, route.DecodeExchange(r))
		case kindQueue:
			ds = append(ds, DecodeSettings(r))
		case kindBinding:
			ds = append(ds, route.DecodeBinding(r))
		case kindSchedule:
			ds = append(ds, DecodeSchedule(r))
		default:
			r.Fail()
		}
		if r.Err() != nil {
			return nil
		}
		CountEffort(ds[len(ds)-1], each)
	}
	if r.Err() != nil {
		return nil
	}
	return ds
}

// forms describes the encoded fields of each kind of declaration: v is a varint, b a byte, s a length and bytes, and p a count and that
// many varints.
var forms = map[byte]string{
	kindExchange: "sbs", kindBinding: "sssssv", kindSchedule: "ssvsbs",
	kindQueue: "sv" + "vvb" + "vvb" + "v" + "vvvvpb" + "vvv" + "vvv" + "bb" + "ssb" + "vbbv" + "vv" + "vbb",
}

// WellFormedDeclarations reports whether r holds declarations and nothing else, whatever their values are.
func WellFormedDeclarations(r wire.Reader) bool {
	if r.Byte() != declarationVersion {
		return false
	}
	for range r.Count(2) {
		form, known := forms[r.Byte()]
		if !known {
			return false
		}
		for _, field := range form {
			switch field {
			case 'v':
				r.Uvarint()
			case 'b':
				r.Byte()
			case 's':
				r.Bytes()
			case 'p':
				for range r.Count(1) {
					r.Uvarint()
				}
			}
		}
	}
	return r.Done() == nil
}

// AppendTo appends the settings as commands and snapshots hold them.
func (d Settings) AppendTo(dst []byte) []byte {
	dst = wire.AppendString(dst, d.Name)
	dst = wire.AppendVarint(dst, int64(d.Priorities))
	dst = wire.AppendBool(d.Fairness.appendTo(dst), d.BumpOnRedelivery)
	dst = wire.AppendVarint(dst, d.MaxMessages)
	dst = append(wire.AppendVarint(dst, d.MaxBytes), byte(d.Overflow))
	dst = wire.AppendVarint(dst, int64(d.MaxRetries))
	dst = d.Retry.appendTo(dst)
	dst = wire.AppendVarint(dst, int64(d.AckDeadline))
	dst = wire.AppendVarint(dst, int64(d.TTL))
	dst = d.Rate.appendTo(wire.AppendVarint(dst, int64(d.GroupConcurrency)))
	dst = wire.AppendBool(dst, d.SingleActiveConsumer)
	dst = wire.AppendBool(dst, d.Transient)
	dst = wire.AppendString(dst, d.DeadLetter.Exchange)
	dst = wire.AppendString(dst, d.DeadLetter.RoutingKey)
	dst = wire.AppendBool(dst, d.DeadLetter.Discard)
	dst = d.Inbox.AppendTo(d.Dedup.AppendTo(dst))
	dst = wire.AppendBool(wire.AppendVarint(dst, int64(d.Expires)), d.AutoDelete)
	fields := d.optionalFields()
	dst = append(dst, byte(wire.Bit(d.Exclusive))|fields)
	if fields&withAtomicSet != 0 {
		dst = wire.AppendString(dst, d.AtomicSet)
	}
	if fields&withStatus != 0 {
		dst = d.Status.AppendTo(dst)
	}
	if fields&withShards != 0 {
		dst = wire.AppendVarint(dst, int64(d.Shards))
	}
	if fields&withJobLimits != 0 {
		dst = d.appendJobLimits(dst)
	}
	if fields&withReplicas != 0 {
		dst = wire.AppendVarint(dst, int64(d.Replicas))
	}
	if fields&withAMQP != 0 {
		dst = d.appendAMQP(dst)
	}
	if fields&withExtension != 0 {
		dst = d.appendExtension(dst)
	}
	return dst
}

// These bits share a byte with Exclusive. Each says that its optional field is set, and follows that byte.
const (
	withAtomicSet byte = 2 << iota
	withStatus
	withShards
	withJobLimits
	withReplicas
	withAMQP
	withExtension
)

// optionalFields returns which of the optional fields are set.
func (d *Settings) optionalFields() byte {
	return withAtomicSet*byte(wire.Bit(d.AtomicSet != "")) | withStatus*byte(wire.Bit(d.Status != StatusMemory{})) |
		withShards*byte(wire.Bit(d.Shards != 0)) | withJobLimits*byte(wire.Bit(d.hasJobLimits())) |
		withReplicas*byte(wire.Bit(d.Replicas != 0)) |
		withAMQP*byte(wire.Bit(d.HasAMQP())) | withExtension*byte(wire.Bit(d.extensionBits() != 0))
}

// Extended reports whether d has fields that the first layouts of a snapshot cannot hold. A snapshot with such a queue says so in its
// version.
func (d *Settings) Extended() bool { return d.optionalFields() > withAtomicSet }

// DecodeSettings reads what Settings.AppendTo wrote. It does not validate the values.
func DecodeSettings(r *wire.Reader) Settings {
	d := Settings{
		Name:                 r.String(),
		Priorities:           r.Int(),
		Fairness:             decodeFairness(r),
		BumpOnRedelivery:     r.Bool(),
		MaxMessages:          r.Varint(),
		MaxBytes:             r.Varint(),
		Overflow:             Overflow(r.Byte()),
		MaxRetries:           r.Int(),
		Retry:                decodeBackoff(r),
		AckDeadline:          time.Duration(r.Varint()),
		TTL:                  time.Duration(r.Varint()),
		GroupConcurrency:     r.Int(),
		Rate:                 decodeRate(r),
		SingleActiveConsumer: r.Bool(),
		Transient:            r.Bool(),
		DeadLetter:           DeadLetter{Exchange: r.String(), RoutingKey: r.String(), Discard: r.Bool()},
		Dedup:                DecodeDedup(r),
		Inbox:                DecodeInboxMemory(r),
		Expires:              time.Duration(r.Varint()),
		AutoDelete:           r.Bool(),
	}
	last := r.Byte()
	if last&withAtomicSet != 0 {
		d.AtomicSet = r.String()
	}
	if last&withStatus != 0 {
		d.Status = DecodeStatusMemory(r)
	}
	if last&withShards != 0 {
		d.Shards = r.Int()
	}
	if last&withJobLimits != 0 {
		d.decodeJobLimits(r)
	}
	if last&withReplicas != 0 {
		d.Replicas = r.Int()
	}
	if last&withAMQP != 0 {
		d.decodeAMQP(r)
	}
	if last&withExtension != 0 {
		d.decodeExtension(r)
	}
	d.Exclusive = last&1 != 0
	if last&^1 != d.optionalFields() {
		r.Fail()
	}
	return d
}

// The extension begins with a byte that has flagBits and these bits. Each of these says that its part follows.
const (
	withTagged           byte = 1 << 6
	withGroupMaxMessages byte = 1 << 7
)

// flags returns the fields that the extension holds as bits, lowest first.
func (d *Settings) flags() [5]*bool {
	return [...]*bool{&d.StrictLimits, &d.ZeroMessages, &d.ZeroBytes, &d.DeadLetterRefused, &d.QuorumPriorities}
}

func (d *Settings) flagBits() (bits byte) {
	for i, set := range d.flags() {
		bits |= byte(wire.Bit(*set)) << i
	}
	return bits
}

func (d *Settings) extensionBits() byte {
	return d.flagBits() | withTagged*byte(wire.Bit(d.HasTagged())) | withGroupMaxMessages*byte(wire.Bit(d.GroupMaxMessages != 0))
}

func (d *Settings) appendExtension(dst []byte) []byte {
	bits := d.extensionBits()
	dst = append(dst, bits)
	if bits&withGroupMaxMessages != 0 {
		dst = wire.AppendVarint(dst, d.GroupMaxMessages)
	}
	if bits&withTagged != 0 {
		dst = d.appendTagged(dst)
	}
	return dst
}

func (d *Settings) decodeExtension(r *wire.Reader) {
	bits := r.Byte()
	for i, set := range d.flags() {
		*set = bits&(1<<i) != 0
	}
	if bits&withGroupMaxMessages != 0 {
		d.GroupMaxMessages = r.Varint()
	}
	if bits&withTagged != 0 {
		*d = d.decodeTagged(r)
	}
	if bits != d.extensionBits() {
		r.Fail()
	}
}
