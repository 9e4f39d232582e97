package dedup

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// View is the ids at one moment. It can be written on another goroutine while its Index changes.
type View struct{ inOrder *btree.Tree[ID] }

// View returns the ids as they are now.
func (x *Index) View() View { return View{btree.Clone(x.inOrder)} }

// Write appends the count, and then the ids by number. ruled says that the layout marks generated ids. room is as for trees.Write.
func (v View) Write(buf *[]byte, room func() bool, ruled bool) {
	trees.Write(v.inOrder, buf, room, func(id ID, dst []byte) []byte { return id.appendTo(dst, ruled) })
}

const smallestID = 18 // a lower bound for the length of an id in a snapshot

// appendTo encodes an id for a snapshot. ReadyAt and CurrentSeq are left out, because they follow from the messages.
func (id ID) appendTo(dst []byte, ruled bool) []byte {
	dst = wire.AppendVarint(wire.AppendUvarint(id.Key.AppendTo(dst), id.Number), int64(id.Until))
	if ruled {
		dst = wire.AppendBool(dst, id.Generated)
	}
	return dst
}

// Decode reads at most limit ids with numbers below next. expires says whether they have a time of expiry.
func (x *Index) Decode(r *wire.Reader, next uint64, limit int, expires, ruled bool) {
	last := ID{}
	n := r.Count(smallestID)
	if n > limit {
		r.Fail()
	}
	if n == 0 || r.Err() != nil {
		return
	}
	x.byKey = newIDKeys()
	x.inOrder = newIDs()
	keys := make([]keyed, 0, n)
	for range n {
		id := ID{Key: model.DecodeIDKey(r), Number: r.Uvarint(), Until: model.Instant(r.Varint()), Generated: ruled && r.Bool()}
		if id.Number <= last.Number || id.Number >= next || id.Key == (model.IDKey{}) || id.Until < last.Until || (id.Until > 0) != expires {
			r.Fail()
		}
		if r.Err() != nil {
			return
		}
		x.putInOrder(id)
		keys = append(keys, keyed{id.Key, id.Number})
		last = id
	}
	if !restoreKeys(x.byKey, keys) {
		r.Fail()
	}
}

func (id ID) pack() (btree.Columns, string) {
	return btree.Columns{
		id.Number, id.Key.High, id.Key.Low, uint64(id.Until), uint64(id.ReadyAt), id.CurrentSeq, wire.Bit(id.Generated),
	}, ""
}

func unpackID(c btree.Columns, _ string) ID {
	return ID{
		Number: c[0], Key: model.IDKey{High: c[1], Low: c[2]}, Until: model.Instant(c[3]), ReadyAt: model.Instant(c[4]), CurrentSeq: c[5],
		Generated: c[6] != 0,
	}
}

func (k keyed) pack() (btree.Columns, string) { return btree.Columns{k.key.High, k.key.Low, k.seq}, "" }

func unpackKeyed(c btree.Columns, _ string) keyed {
	return keyed{key: model.IDKey{High: c[0], Low: c[1]}, seq: c[2]}
}

// restoreKeys fills an empty index by key, and reports whether all keys differ for it.
func restoreKeys(index *btree.Tree[keyed], keys []keyed) bool {
	trees.VisitSorted(keys, func(k *keyed) uint64 { return k.key.High }, func(k *keyed) { btree.ReplaceOrInsert(index, *k) })
	return btree.Len(index) == len(keys)
}
