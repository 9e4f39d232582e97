package machine

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// The constructors of a machine's trees, but for those in packedtrees.go. Package btree wants each order reversed.

var (
	newDying         = btree.Maker(func(a, b dying) bool { return bySeqDying(b, a) }, func(d dying) int { return len(d.note) })
	newCopies        = btree.Maker(func(a, b letterCopy) bool { return byCopy(b, a) }, nil)
	newExtras        = btree.Maker(func(a, b extra) bool { return b.number < a.number }, extraBytes)
	newOverheads     = btree.Maker(func(a, b overhead) bool { return b.number < a.number }, nil)
	newStoredResults = btree.Maker(func(a, b storedResult) bool { return b.handle < a.handle }, storedResultBytes)
	newTimers        = btree.Maker(func(a, b timer) bool { return b.at < a.at || b.at == a.at && b.queue < a.queue }, nil)
	newReceipts      = btree.Maker(func(a, b receipt) bool { return byReceipt(model.Receipt(b), model.Receipt(a)) }, nil)
)

func storedResultBytes(x storedResult) int { return len(x.handle) }

func extraBytes(x extra) int { return len(x.retry) + len(x.progress) + len(x.label) }
