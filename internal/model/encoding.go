package model

import (
	"math"

	"github.com/boursemq/bourse/internal/wire"
)

// DecodeUint32 reads a uvarint, and fails r unless it fits into 32 bits.
func DecodeUint32(r *wire.Reader) uint32 {
	v := r.Uvarint()
	if v > math.MaxUint32 {
		r.Fail()
		return 0
	}
	return uint32(v)
}
