package protocol

import (
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Large frames are sent in pieces, and these frames overtake the ones that are waiting:
//
//	from the client   a ping; a Command; a small call for which IsPrompt is true
//	from the server   a pong; a small answer to such a call or to AttachExtending; FrameExtended;
//	                  an event that ends the work on a delivery which has been sent
//
// All other frames keep their order. So the ids of requests do not always arrive in ascending order.

// IsPrompt reports whether a call may overtake earlier requests, and its answer earlier frames. Such a call publishes nothing and depends
// on no earlier request, and running handlers depend on it. The server does not make it wait for publishes either.
func IsPrompt(call string) bool {
	switch call {
	case Settle.Name, Extend.Name, Seen.Name, SaveProgress.Name, Progress.Name, OpenJournal.Name, Record.Name, Peers.Name, RenewToken.Name,
		Claim.Name, Sync.Name:
		return true
	}
	return false
}

// AttachExtending is Attach for a consumer with AutoExtend. Its answer may overtake the first deliveries, since the client begins to extend
// them only when it has the answer.
var AttachExtending = newCall[Attaching, backend.ConsumerInfo]("attachExtending")

// Extended has the new times of a delivery that the server has extended while it was waiting for the link. It arrives before that delivery.
type Extended struct {
	Ticket           backend.Ticket
	Deadline, Recall model.Instant
}

// AppendTo appends all fields in order. In a frame the consumer comes first.
func (e Extended) AppendTo(dst []byte) []byte {
	return wire.AppendUint64(wire.AppendUint64(appendTicket(dst, e.Ticket), uint64(e.Deadline)), uint64(e.Recall))
}

// DecodeExtended reads what Extended.AppendTo wrote.
func DecodeExtended(r *wire.Reader) Extended {
	return Extended{Ticket: decodeTicket(r), Deadline: model.Instant(r.Uint64()), Recall: model.Instant(r.Uint64())}
}
