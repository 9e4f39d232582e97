package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// append adds msg, whose times are the machine's, to a command, sometimes as a message whose body is compressed, and returns how large the
// command counts: as if no body ever were.
func (w *walker) append(cmd []byte, msg model.Message, deaths []model.Death) ([]byte, uint32) {
	switch {
	case msg.DeliverAt.IsZero():
	case msg.Delay == 0:
		msg.DeliverAt = msg.DeliverAt.Add(time.Duration(w.wall.Offset))
	default:
		msg.DeliverAt = msg.DeliverAt.Add(-time.Duration(w.wall.Ahead))
	}
	if !w.one(5) {
		cmd = model.AppendMessage(cmd, &msg, model.MessageID{}, deaths)
		return cmd, uint32(len(cmd))
	}
	c := &model.Compressed{Block: msg.Body, Saved: 6 + w.rng.IntN(300)}
	plain := msg
	plain.Body = make([]byte, len(msg.Body)+c.Saved)
	size := len(model.AppendMessage(cmd[:len(cmd):len(cmd)], &plain, model.MessageID{}, deaths))
	return model.AppendCompressed(cmd, &msg, c, model.MessageID{}, deaths), uint32(size)
}
