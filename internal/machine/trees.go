package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/model"
)

// The constructors of a machine's trees, but for those in trees.go. Package btree wants each order reversed.

var (
	newDying         = btree.Maker(func(a, b dying) bool { return b.Seq < a.Seq }, func(d dying) int { return len(d.note) })
	newCopies        = btree.Maker(func(a, b letterCopy) bool { return byCopy(b, a) }, nil)
	newRanks         = btree.Maker(func(a, b deathRank) bool { return b.seq < a.seq }, nil)
	newExtras        = btree.Maker(func(a, b extra) bool { return b.number < a.number }, extraBytes)
	newOverheads     = btree.Maker(func(a, b overhead) bool { return b.number < a.number }, nil)
	newStoredResults = btree.Maker(func(a, b storedResult) bool { return b.handle < a.handle }, storedResultBytes)
	newTimers        = btree.Maker(func(a, b timer) bool { return b.at < a.at || b.at == a.at && b.queue < a.queue }, nil)
	newReceipts      = btree.Maker(func(a, b receipt) bool { return byReceipt(model.Receipt(b), model.Receipt(a)) }, nil)
)

func storedResultBytes(x storedResult) int { return len(x.handle) }

func extraBytes(x extra) int { return len(x.retry) + len(x.progress) + len(x.label) }

// The constructors of the trees that have an element for each message of a backlog. A new field of an element needs a column here.
var (
	newDelayed   = btree.PackedMaker(btree.Layout{Keys: 2, Columns: 8}, delayed.pack, unpackDelayed)
	newBackoffs  = btree.PackedMaker(btree.Layout{Keys: 1, Columns: 2}, backoffEntry.pack, unpackBackoff)
	newNumbers   = btree.PackedMaker(btree.Layout{Keys: 1, Columns: 2}, renumbered.pack, unpackRenumbered)
	newOptionals = btree.PackedMaker(btree.Layout{Keys: 1, Columns: 5, Text: btree.SharedText}, optional.pack, unpackOptional)
	newExpiring  = btree.PackedMaker(btree.Layout{Keys: 2, Columns: 3}, expiring.pack, unpackExpiring)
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
