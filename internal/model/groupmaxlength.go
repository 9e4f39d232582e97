package model

import "github.com/boursemq/bourse/internal/wire"

// This file has Settings.GroupMaxMessages, which came with engine.FeatureTenants.

// withGroupMaxMessages is a bit in the byte of Settings.parityBits, since the byte of the optional fields is full. It says that
// GroupMaxMessages follows.
const withGroupMaxMessages byte = 1 << 7

// appendParityAndLater appends the byte of parityBits, and the fields that it announces.
func (d *Settings) appendParityAndLater(dst []byte) []byte {
	if d.GroupMaxMessages == 0 {
		return append(dst, d.parityBits())
	}
	return wire.AppendVarint(append(dst, d.parityBits()|withGroupMaxMessages), d.GroupMaxMessages)
}

func (d *Settings) decodeParityAndLater(r *wire.Reader) {
	bits := r.Byte()
	d.setParityBits(bits)
	if bits&withGroupMaxMessages != 0 {
		d.GroupMaxMessages = r.Varint()
	}
	if bits != d.parityBits()|withGroupMaxMessages*byte(bit(d.GroupMaxMessages != 0)) {
		r.Fail()
	}
}

// WithoutTenants returns d without the fields that need engine.FeatureTenants.
func (d Settings) WithoutTenants() Settings {
	d.GroupMaxMessages = 0
	return d
}
