package machine

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/wire"
)

// A message that goes from one Raft group to another is stored in its target first, and then ends in its source. After a crash or a
// change of the leader it is sent again. So the target keeps a receipt, and takes each transfer once.
//
// A receipt can go when the source no longer owes the message. But a node that lags may not know that yet, and still send it. So a transfer
// says at which command of the source it was owed, and the command that drops a receipt says at which it was not. From then on the target
// refuses transfers that were decided before that command. Their senders catch up and look again. No time is involved.

// Debt is a message that a group owes to queues in other groups. A group that has stopped owing it never does so again.
type Debt struct {
	kind  debtKind
	from  uint64     // a queue, or the hash of the name of a schedule
	which uint64     // a message, a parcel, or the time of a schedule's run
	ref   engine.Ref // of a message that is replayed
}

type debtKind byte

// The values are part of the data format.
const (
	owesDead debtKind = iota
	owesReplay
	owesFire
	owesParcel
)

// DeadDebt is a dying message.
func DeadDebt(queue QueueID, seq uint64) Debt { return Debt{owesDead, uint64(queue), seq, 0} }

// IsDead reports whether d is a DeadDebt.
func (d Debt) IsDead() bool { return d.kind == owesDead }

// ReplayDebt is a message that is replayed. It is owed as long as its queue holds it, and it is not edited.
func ReplayDebt(queue QueueID, number uint64, ref engine.Ref) Debt {
	return Debt{owesReplay, uint64(queue), number, ref}
}

// FireDebt is a run of a schedule. It goes by the name, since an update gives the schedule another id.
func FireDebt(name string, fire Instant) Debt { return Debt{owesFire, hashName(name), uint64(fire), 0} }

func hashName(name string) uint64 {
	sum := sha256.Sum256([]byte(name))
	return binary.LittleEndian.Uint64(sum[:])
}

// AppendDebts encodes debts for a question to another node.
func AppendDebts(dst []byte, debts ...Debt) []byte {
	for _, d := range debts {
		dst = Receipt{Debt: d}.appendTo(dst)
	}
	return dst
}

// DecodeDebts reads what AppendDebts wrote.
func DecodeDebts(b []byte) (debts []Debt, _ error) {
	r := wire.NewReader(b)
	for r.Len() > 0 && r.Err() == nil {
		debts = append(debts, decodeReceipt(&r).Debt)
	}
	return debts, r.Err()
}

// Owes reports whether m, the source of d, has not ended it yet.
func (m *Machine) Owes(d Debt) bool {
	q := m.Queues[QueueID(d.from)]
	switch {
	case d.kind == owesFire:
		return slices.ContainsFunc(m.schedules.all, func(a *ScheduleState) bool {
			return a.Due != 0 && a.Due <= Instant(d.which) && hashName(a.Name) == d.from
		})
	case d.kind == owesParcel:
		return q.sealedIn(d.which) != nil
	case d.kind == owesDead || q == nil:
		return q.IsDying(d.which)
	}
	_, e, holds := q.Locate(Position{Seq: d.which})
	return holds && e.Ref == d.ref
}

// Receipt says that a queue has got a message of another Raft group.
type Receipt struct {
	Source uint64 // that group
	Debt   Debt
	Queue  QueueID
	Seen   uint64 // engine.Entry.Index of the source: the message was owed then or, in AppendForget, not any more
}

func byReceipt(a, b Receipt) bool {
	return cmp.Or(cmp.Compare(a.Source, b.Source), cmp.Compare(a.Debt.kind, b.Debt.kind), cmp.Compare(a.Debt.from, b.Debt.from),
		cmp.Compare(a.Debt.which, b.Debt.which), cmp.Compare(a.Debt.ref, b.Debt.ref), cmp.Compare(a.Queue, b.Queue)) < 0
}

// receipts are those of all queues of a machine. Both trees are nil until there is one.
type receipts struct {
	kept   *btree.Tree[Receipt]
	floors *btree.Tree[Receipt] // only Source and Seen: transfers that were decided earlier are refused
}

func (s *receipts) open() {
	if s.kept == nil {
		s.kept = newReceipts()
		s.floors = newReceipts()
	}
}

func (s *receipts) isEmpty() bool { return s.kept == nil || btree.Len(s.kept)+btree.Len(s.floors) == 0 }

// Receipts returns up to n receipts, from the one behind after on.
func (m *Machine) Receipts(after Receipt, n int) (some []Receipt) {
	after.Queue++
	if m.receipts.kept != nil {
		btree.AscendGreaterOrEqual(m.receipts.kept, after, func(c Receipt) bool {
			some = append(some, c)
			return len(some) < n
		})
	}
	return some
}

func (c Receipt) appendTo(dst []byte) []byte {
	dst = append(wire.AppendUvarint(dst, c.Source), byte(c.Debt.kind))
	dst = wire.AppendUvarint(wire.AppendUvarint(wire.AppendUvarint(dst, c.Debt.from), c.Debt.which), uint64(c.Debt.ref))
	return wire.AppendUvarint(wire.AppendUvarint(dst, uint64(c.Queue)), c.Seen)
}

// smallestReceipt is the least number of bytes of an encoded receipt.
const smallestReceipt = 7

func decodeReceipt(r *wire.Reader) Receipt {
	c := Receipt{Source: r.Uvarint(), Debt: Debt{debtKind(r.Byte()), r.Uvarint(), r.Uvarint(), engine.Ref(r.Uvarint())}}
	c.Queue = QueueID(r.Uvarint())
	c.Seen = r.Uvarint()
	if c.Debt.kind > owesParcel {
		r.Fail()
	}
	return c
}

// AppendTransfer appends the beginning of a command that brings a message of another group: the receipt, and its queue as the target of an
// enqueue. The message follows. The answer is that of an enqueue, AnswerOK if the queue has got the message before, or AnswerStale.
func AppendTransfer(dst []byte, at Instant, c Receipt) []byte {
	return AppendTargets(c.appendTo(AppendHeader(dst, CmdTransfer, at)), []QueueID{c.Queue})
}

func (m *Machine) transfer(ref engine.Ref, size int, r *wire.Reader, out []Effect) (res Applied, _ []Effect) {
	c, s := decodeReceipt(r), &m.receipts
	mustDecode(CmdTransfer, r.Err())
	s.open()
	if btree.Has(s.kept, c) {
		return res, out
	}
	if floor, _ := btree.Get(s.floors, Receipt{Source: c.Source}); c.Seen < floor.Seen {
		res.Answer.Code = AnswerStale
		return res, out
	}
	res, out = m.enqueue(ref, size, r, arrivesAgain, out)
	if res.Answer.Code == AnswerOK {
		btree.ReplaceOrInsert(s.kept, c)
	}
	return res, out
}

// AppendForget appends a command that drops receipts: count, then each.
func AppendForget(dst []byte, at Instant, paid []Receipt) []byte {
	dst = wire.AppendUvarint(AppendHeader(dst, CmdForget, at), uint64(len(paid)))
	for _, c := range paid {
		dst = c.appendTo(dst)
	}
	return dst
}

func (s *receipts) forget(r *wire.Reader) {
	paid := make([]Receipt, r.Count(smallestReceipt))
	for i := range paid {
		paid[i] = decodeReceipt(r)
	}
	mustDecode(CmdForget, r.Done())
	s.open()
	for _, c := range paid {
		btree.Delete(s.kept, c)
		floor, _ := btree.Get(s.floors, Receipt{Source: c.Source})
		btree.ReplaceOrInsert(s.floors, Receipt{Source: c.Source, Seen: max(floor.Seen, c.Seen)})
	}
}

// appendTo encodes the receipts for a snapshot: count and each in order, for kept and then for floors.
func (s *receipts) appendTo(dst []byte) []byte {
	s.open()
	for _, tree := range []*btree.Tree[Receipt]{s.kept, s.floors} {
		dst = wire.AppendUvarint(dst, uint64(btree.Len(tree)))
		for c := range btree.All(tree) {
			dst = c.appendTo(dst)
		}
	}
	return dst
}

func (s *receipts) decode(r *wire.Reader) {
	s.open()
	for _, tree := range []*btree.Tree[Receipt]{s.kept, s.floors} {
		for range r.Count(smallestReceipt) {
			c := decodeReceipt(r)
			if last, ok := btree.Max(tree); ok && !byReceipt(last, c) {
				r.Fail()
			}
			btree.ReplaceOrInsert(tree, c)
		}
	}
}
