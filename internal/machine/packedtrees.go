package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/model"
)

// The constructors of the trees that have an element for each message of a backlog. A new field of an element needs a column here.
var (
	newDelayed     = btree.PackedMaker(btree.Layout{Keys: 2, Columns: 8}, delayed.pack, unpackDelayed)
	newBackoffs    = btree.PackedMaker(btree.Layout{Keys: 1, Columns: 2}, backoffEntry.pack, unpackBackoff)
	newNumbers     = btree.PackedMaker(btree.Layout{Keys: 1, Columns: 2}, renumbered.pack, unpackRenumbered)
	newOptionals   = btree.PackedMaker(btree.Layout{Keys: 1, Columns: 5, Text: btree.SharedText}, optional.pack, unpackOptional)
	newExpiring    = btree.PackedMaker(btree.Layout{Keys: 2, Columns: 3}, expiring.pack, unpackExpiring)
	newTrackedKeys = btree.PackedMaker(btree.Layout{Keys: 3, Columns: 3}, numbered.pack, unpackNumbered)
	newTracked     = btree.PackedMaker(btree.Layout{Keys: 1, Columns: 5}, tracked.pack, unpackTracked)
	newLastErrors  = btree.PackedMaker(btree.Layout{Keys: 1, Columns: 7, Text: btree.OwnText}, lastError.pack, unpackLastError)
)

// signBit is flipped in a time that is a key, so that negative times come first.
const signBit = 1 << 63

func (d delayed) pack() (btree.Columns, string) { return d.Pack(uint64(d.at) ^ signBit), "" }

func unpackDelayed(c btree.Columns, _ string) delayed {
	return delayed{model.Instant(c[0] ^ signBit), backlog.Unpack(&c)}
}

func (b backoffEntry) pack() (btree.Columns, string) { return btree.Columns{b.seq, uint64(b.at)}, "" }

func unpackBackoff(c btree.Columns, _ string) backoffEntry {
	return backoffEntry{seq: c[0], at: model.Instant(c[1])}
}

func (r renumbered) pack() (btree.Columns, string) { return btree.Columns{r.number, r.seq}, "" }

func unpackRenumbered(c btree.Columns, _ string) renumbered {
	return renumbered{number: c[0], seq: c[1]}
}

func (x optional) pack() (btree.Columns, string) {
	return btree.Columns{x.seq, uint64(x.ttl), uint64(x.start), x.number, bit(x.timed)}, x.group
}

func unpackOptional(c btree.Columns, group string) optional {
	return optional{seq: c[0], ttl: time.Duration(c[1]), start: model.Instant(c[2]), number: c[3], timed: c[4] != 0, group: group}
}

func (x expiring) pack() (btree.Columns, string) {
	return btree.Columns{uint64(x.at) ^ signBit, x.seq, uint64(x.level)}, ""
}

func unpackExpiring(c btree.Columns, _ string) expiring {
	return expiring{at: model.Instant(c[0] ^ signBit), seq: c[1], level: uint8(c[2])}
}

func (t tracked) pack() (btree.Columns, string) {
	return btree.Columns{t.number, t.key.High, t.key.Low, uint64(t.deliveredAt), uint64(t.slot)}, ""
}

func unpackTracked(c btree.Columns, _ string) tracked {
	return tracked{number: c[0], key: model.IDKey{High: c[1], Low: c[2]}, deliveredAt: model.Instant(c[3]), slot: model.SlotID(c[4])}
}

func (x lastError) pack() (btree.Columns, string) {
	c := btree.Columns{x.number, uint64(x.middleBytes) | uint64(x.prefixBytes)<<8 | uint64(x.suffixBytes)<<16}
	copy(c[2:], x.middle[:])
	return c, x.similar
}

func unpackLastError(c btree.Columns, similar string) lastError {
	x := lastError{number: c[0], similar: similar, middleBytes: uint8(c[1]), prefixBytes: uint8(c[1] >> 8), suffixBytes: uint8(c[1] >> 16)}
	copy(x.middle[:], c[2:])
	return x
}
