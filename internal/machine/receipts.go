package machine

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A message that goes from one Raft group to another is stored in its target first, and then ends in its source. After a crash or a
// change of the leader it is sent again. So the target keeps a receipt, and takes each transfer once.
//
// A receipt can go when the source no longer owes the message. But a node that lags may not know that yet, and still send it. So a transfer
// says at which command of the source it was owed, and the command that drops a receipt says at which it was not. From then on the target
// refuses transfers that were decided before that command. Their senders catch up and look again. No time is involved.

// TransferPending reports whether m, the source of d, has not ended it yet.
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

// receipts are those of all queues of a machine. Both trees are nil until there is one.
type receipts struct {
	kept   *btree.Tree[receipt]
	floors *btree.Tree[receipt] // only Source and Seen: transfers that were decided earlier are refused
}

func (s *receipts) open() {
	if s.kept == nil {
		s.kept = newReceipts()
		s.floors = newReceipts()
	}
}

func (s *receipts) isEmpty() bool { return s.kept == nil || btree.Len(s.kept)+btree.Len(s.floors) == 0 }

// Receipts returns up to n receipts, from the one behind after on.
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

// AppendTransfer appends the beginning of a command that brings a message of another group: the receipt, and its queue as the target of an
// enqueue. The message follows. The answer is that of an enqueue, AnswerOK if the queue has got the message before, or AnswerStale.
func AppendTransfer(dst []byte, at model.Instant, c model.Receipt) []byte {
	return model.AppendTargets(c.AppendTo(model.AppendHeader(dst, model.CmdTransfer, at)), []model.QueueID{c.Queue})
}

func (m *Machine) transfer(ref engine.Ref, size int, r *wire.Reader, out []Effect) (res Applied, _ []Effect) {
	c, s := model.DecodeReceipt(r), &m.receipts
	mustDecode(model.CmdTransfer, r.Err())
	s.open()
	if btree.Has(s.kept, receipt(c)) {
		return res, out
	}
	if floor, _ := btree.Get(s.floors, receipt{Source: c.Source}); c.Seen < floor.Seen {
		res.Answer.Code = AnswerStale
		return res, out
	}
	res, out = m.enqueue(ref, size, r, arrivesAgain, out)
	if res.Answer.Code == AnswerOK {
		btree.ReplaceOrInsert(s.kept, receipt(c))
	}
	return res, out
}

// AppendForget appends a command that drops receipts: count, then each.
func AppendForget(dst []byte, at model.Instant, paid []model.Receipt) []byte {
	dst = wire.AppendUvarint(model.AppendHeader(dst, model.CmdForget, at), uint64(len(paid)))
	for _, c := range paid {
		dst = c.AppendTo(dst)
	}
	return dst
}

func (s *receipts) forget(r *wire.Reader) {
	paid := make([]model.Receipt, r.Count(smallestReceipt))
	for i := range paid {
		paid[i] = model.DecodeReceipt(r)
	}
	mustDecode(model.CmdForget, r.Done())
	s.open()
	for _, c := range paid {
		btree.Delete(s.kept, receipt(c))
		floor, _ := btree.Get(s.floors, receipt{Source: c.Source})
		btree.ReplaceOrInsert(s.floors, receipt{Source: c.Source, Seen: max(floor.Seen, c.Seen)})
	}
}

// AppendTo encodes the receipts for a snapshot: count and each in order, for kept and then for floors.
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
