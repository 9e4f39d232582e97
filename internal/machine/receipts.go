package machine

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A message that moves from one Raft group to another is first stored in its target, and then removed from its source. After a crash or a
// change of leader it is sent again. So the target keeps a receipt, and accepts each transfer only once.
//
// A receipt can be dropped when the transfer is no longer pending in its source. But a lagging node may not know that yet, and still send
// it. So each transfer carries an index of the source's log at which it was pending, and the command that drops a receipt carries an index
// at which it no longer was. From then on, the target refuses transfers with an earlier index. Their senders catch up and check again. No
// clock is involved.
//
// Many transfers are on their way at once, and a queue that has refused one may have room for the next. So a transfer can name the one
// before it, and is then accepted only while the target has the receipt of that one.

// TransferPending reports whether the transfer d, whose source is m, is not complete yet.
func (m *Machine) TransferPending(d model.TransferID) bool {
	q := m.Queues[model.QueueID(d.From)]
	switch {
	case d.Kind == model.TransferRun:
		return slices.ContainsFunc(m.schedules.all, func(a *model.ScheduleState) bool {
			return a.Due != 0 && a.Due <= model.Instant(d.Which) && model.HashName(a.Name) == d.From
		})
	case d.Kind == model.TransferEventBatch:
		return q != nil && q.flows.HasBatch(d.Which)
	case d.Kind == model.TransferDeadLetter || q == nil:
		return q.IsDying(d.Which)
	}
	_, e, holds := q.Locate(model.Position{Seq: d.Which})
	return holds && e.Ref == d.Ref
}

func byReceipt(a, b model.Receipt) bool {
	return cmp.Or(cmp.Compare(a.Source, b.Source), cmp.Compare(a.Transfer.Kind, b.Transfer.Kind),
		cmp.Compare(a.Transfer.From, b.Transfer.From),
		cmp.Compare(a.Transfer.Which, b.Transfer.Which), cmp.Compare(a.Transfer.Ref, b.Transfer.Ref), cmp.Compare(a.Queue, b.Queue)) < 0
}

// receipt is the element of the trees. It is a type of this package, so that no other package compiles those trees (see package btree).
type receipt model.Receipt

// receipts holds the receipts of all queues of a machine. Both trees are nil until there is one.
type receipts struct {
	kept   *btree.Tree[receipt]
	floors *btree.Tree[receipt] // only Source and Seen are set: transfers with an earlier index are refused
}

func (s *receipts) open() {
	if s.kept == nil {
		s.kept = newReceipts()
		s.floors = newReceipts()
	}
}

func (s *receipts) isEmpty() bool { return s.kept == nil || btree.Len(s.kept)+btree.Len(s.floors) == 0 }

// Receipts returns up to n of the receipts that follow after.
func (m *Machine) Receipts(after model.Receipt, n int) (some []model.Receipt) {
	after.Queue++
	if m.receipts.kept != nil {
		btree.AscendGreaterOrEqual(m.receipts.kept, receipt(after), func(c receipt) bool {
			some = append(some, model.Receipt(c))
			return len(some) < n
		})
	}
	return some
}

// smallestReceipt is the least number of bytes of an encoded receipt.
const smallestReceipt = 7

// AppendTransfer appends the start of a command that stores a message from another group: the receipt, and its queue as the only target.
// The message follows. The answer is that of a CmdEnqueue, or AnswerOK if the queue has stored the message before, or AnswerStale.
func AppendTransfer(dst []byte, at model.Instant, c model.Receipt) []byte {
	return model.AppendTargets(c.AppendTo(model.AppendHeader(dst, model.CmdTransfer, at)), []model.QueueID{c.Queue})
}

// AppendNextTransfer is AppendTransfer for a message that must not overtake another: its receipt, that of the other, and the target. The
// answer is AnswerStale too if the target lacks the other receipt. It needs RulesSafeDefaults.
func AppendNextTransfer(dst []byte, at model.Instant, c, previous model.Receipt) []byte {
	dst = c.AppendTo(model.AppendHeader(dst, model.CmdNextTransfer, at))
	return model.AppendTargets(previous.AppendTo(dst), []model.QueueID{c.Queue})
}

// AppendBareTransfer is AppendTransfer without a receipt, so a repeat stores a duplicate. Unlike a CmdEnqueue, it is not taken for a
// publish. kind is TransferDeadLetter, which needs RulesTenants, or TransferReplay, which needs RulesTaggedState.
func AppendBareTransfer(dst []byte, at model.Instant, kind model.TransferKind, queue model.QueueID) []byte {
	return AppendTransfer(dst, at, bareReceipt(kind, queue))
}

func bareReceipt(kind model.TransferKind, queue model.QueueID) model.Receipt {
	return model.Receipt{Transfer: model.TransferID{Kind: kind}, Queue: queue}
}

// transferOrigin returns the origin of the message that comes with a receipt.
func transferOrigin(c model.Receipt) origin {
	switch {
	case c == bareReceipt(model.TransferDeadLetter, c.Queue):
		return fromCopy
	case c == bareReceipt(model.TransferReplay, c.Queue):
		return fromReplayCopy
	case c.Transfer.Kind == model.TransferReplay:
		return fromReplay
	case c.Transfer.Kind == model.TransferRun:
		return fromSchedule
	case c.Transfer.Kind == model.TransferRetry:
		return fromFlow
	}
	return fromQueue
}

// transfer carries out a CmdTransfer or a CmdNextTransfer.
func (m *Machine) transfer(kind model.CommandKind, ref logapi.Ref, size int, r *wire.Reader, out []Effect) (res Applied, _ []Effect) {
	s := &m.receipts
	c, previous := kind.DecodeTransfer(r)
	mustDecode(kind, r.Err())
	from := transferOrigin(c)
	if from.isCopy() {
		return m.enqueue(ref, size, r, from, out)
	}
	if c.Transfer.Kind == model.TransferRetry { // it shares its receipt with a Replay of the same dead letter, so only one of them counts
		c.Transfer.Kind = model.TransferReplay
	}
	s.open()
	if btree.Has(s.kept, receipt(c)) { // so the copy that an interrupted replay has left is never taken for a duplicate
		return res, out
	}
	overtakes := kind == model.CmdNextTransfer && !btree.Has(s.kept, receipt(previous))
	if floor, _ := btree.Get(s.floors, receipt{Source: c.Source}); c.Seen < floor.Seen || overtakes {
		res.Answer.Code = AnswerStale
		return res, out
	}
	res, out = m.enqueue(ref, size, r, from, out)
	if res.Answer.Code == AnswerOK {
		btree.ReplaceOrInsert(s.kept, receipt(c))
	}
	return res, out
}

// AppendForget appends a command that drops receipts: count, then each.
func AppendForget(dst []byte, at model.Instant, completed []model.Receipt) []byte {
	dst = wire.AppendUvarint(model.AppendHeader(dst, model.CmdForget, at), uint64(len(completed)))
	for _, c := range completed {
		dst = c.AppendTo(dst)
	}
	return dst
}

func (s *receipts) forget(r *wire.Reader) {
	completed := make([]model.Receipt, r.Count(smallestReceipt))
	for i := range completed {
		completed[i] = model.DecodeReceipt(r)
	}
	mustDecode(model.CmdForget, r.Done())
	s.open()
	for _, c := range completed {
		btree.Delete(s.kept, receipt(c))
		s.raiseFloor(c.Source, c.Seen)
	}
}

// raiseFloor refuses from now on the transfers of a source that carry an index below seen.
func (s *receipts) raiseFloor(source, seen uint64) {
	floor, _ := btree.Get(s.floors, receipt{Source: source})
	btree.ReplaceOrInsert(s.floors, receipt{Source: source, Seen: max(floor.Seen, seen)})
}

// appendTo encodes the receipts for a snapshot: count and each in order, for kept and then for floors.
func (s *receipts) appendTo(dst []byte) []byte {
	s.open()
	for _, tree := range []*btree.Tree[receipt]{s.kept, s.floors} {
		dst = wire.AppendUvarint(dst, uint64(btree.Len(tree)))
		for c := range btree.All(tree) {
			dst = model.Receipt(c).AppendTo(dst)
		}
	}
	return dst
}

func (s *receipts) decode(r *wire.Reader) {
	s.open()
	for _, tree := range []*btree.Tree[receipt]{s.kept, s.floors} {
		for range r.Count(smallestReceipt) {
			c := model.DecodeReceipt(r)
			if last, ok := btree.Max(tree); ok && !byReceipt(model.Receipt(last), c) {
				r.Fail()
			}
			btree.ReplaceOrInsert(tree, receipt(c))
		}
	}
}
