package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Refusal says that a queue did not accept a publish.
type Refusal struct {
	Queue model.QueueID
	Why   RefusalReason
	Size  uint32 // the size of the message as the queue counted it
	Turn  uint64 // with RefusedWaits, its place among the blocked publishes; in a transaction, the message's index
	Group string // only with RefusedGroupFull
}

// turnDeadLettered is the Turn of a RefusedFull whose message has become a dead letter.
const turnDeadLettered = 1

// DeadLettered reports whether the queue has dead-lettered a refused publish that is not in a transaction.
func (no Refusal) DeadLettered() bool { return no.Why == RefusedFull && no.Turn == turnDeadLettered }

// RefusalReason says why a queue did not accept a publish.
type RefusalReason byte

const (
	RefusedFull      RefusalReason = iota + 1 // no room
	RefusedLarge                              // the message would not fit even into the empty queue
	RefusedWaits                              // there is no room, or others are waiting: retry when there is room
	RefusedGroupFull                          // its message group has no room
	RefusedDuplicate                          // it is replayed, and another message holds its unique id
)

// refusedAnswer is the answer to a publish that some queues refused: how many queues accepted it, and for each other queue its id, reason,
// size and turn. RefusedGroupFull has the message group too.
func refusedAnswer(kept int, refused []Refusal) engine.Answer {
	data := wire.AppendUvarint(nil, uint64(kept))
	data = wire.AppendUvarint(data, uint64(len(refused)))
	for _, no := range refused {
		data = wire.AppendUvarint(data, uint64(no.Queue))
		data = append(data, byte(no.Why))
		data = wire.AppendUvarint(data, uint64(no.Size))
		data = wire.AppendUvarint(data, no.Turn)
		if no.Why == RefusedGroupFull {
			data = wire.AppendString(data, no.Group)
		}
	}
	return engine.Answer{Code: AnswerFull, Data: data}
}

// DecodeRefused reads the data of an answer with the code AnswerFull: how many queues took the publish, and the refusals of the others.
func DecodeRefused(b []byte) (kept int, refused []Refusal, err error) {
	r := wire.NewReader(b)
	kept = int(model.DecodeUint32(&r))
	for range r.Count(4) {
		no := Refusal{Queue: model.QueueID(r.Uvarint()), Why: RefusalReason(r.Byte()), Size: model.DecodeUint32(&r), Turn: r.Uvarint()}
		if no.Why == RefusedGroupFull {
			no.Group = r.String()
		}
		if no.Why < RefusedFull || no.Why > RefusedDuplicate {
			r.Fail()
		}
		refused = append(refused, no)
	}
	if err := r.Done(); err != nil {
		return 0, nil, errtext.Errorf("decode the list of rejecting queues: %w", err)
	}
	return kept, refused, nil
}

// refusedByDuplicate reports whether the answer to a replay is RefusedDuplicate.
func refusedByDuplicate(a engine.Answer) bool {
	_, refused, _ := DecodeRefused(a.Data) // other answers have no refusals
	return a.Code == AnswerFull && len(refused) == 1 && refused[0].Why == RefusedDuplicate
}
