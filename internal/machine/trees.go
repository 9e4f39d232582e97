package machine

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// The constructors of a machine's trees, but for those in packedtrees.go. Package btree wants each order reversed.

var (
	newDying         = btree.Maker(func(a, b dying) bool { return bySeqDying(b, a) }, func(d dying) int { return len(d.note) })
	newCopies        = btree.Maker(func(a, b letterCopy) bool { return byCopy(b, a) }, nil)
	newCrashCounts   = btree.Maker(func(a, b crashCount) bool { return b.number < a.number }, nil)
	newOutcomes      = btree.Maker(func(a, b outcome) bool { return b.number < a.number }, outcomeTextBytes)
	newListing       = btree.Maker(func(a, b listed) bool { return b.Compare(a.ListPosition) < 0 }, labelBytes)
	newExtras        = btree.Maker(func(a, b extra) bool { return b.number < a.number }, extraBytes)
	newOverheads     = btree.Maker(func(a, b overhead) bool { return b.number < a.number }, nil)
	newJournals      = btree.Maker(func(a, b journal) bool { return b.number < a.number }, journalBytes)
	newRecords       = btree.Maker(func(a, b numberedRecord) bool { return b.number < a.number }, recordBytes)
	newStoredResults = btree.Maker(func(a, b storedResult) bool { return b.handle < a.handle }, storedResultBytes)
	newTimers        = btree.Maker(func(a, b timer) bool { return b.at < a.at || b.at == a.at && b.queue < a.queue }, nil)
	newReceipts      = btree.Maker(func(a, b receipt) bool { return byReceipt(model.Receipt(b), model.Receipt(a)) }, nil)
)

func outcomeTextBytes(o outcome) int { return len(o.text) + len(o.where) }

func storedResultBytes(x storedResult) int { return len(x.handle) }

func recordBytes(x numberedRecord) int { return len(x.pins) + len(x.attempts) }

func labelBytes(l listed) int { return len(l.label) }

func extraBytes(x extra) int { return len(x.retry) + len(x.progress) + len(x.label) }

func journalBytes(j journal) int { return len(j.Journal) }
