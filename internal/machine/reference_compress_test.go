package machine

import (
	"encoding/binary"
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
	clear(msg.Body)
	if !w.one(5) || len(msg.Body) < 2 {
		cmd = model.AppendMessage(cmd, &msg, model.MessageID{}, deaths)
		return cmd, uint32(len(cmd))
	}
	c := &model.Compressed{Block: msg.Body, Saved: 6 + w.rng.IntN(300)}
	binary.BigEndian.PutUint16(msg.Body, uint16(c.Saved))
	plain := msg
	plain.Body = make([]byte, len(msg.Body)+c.Saved)
	size := len(model.AppendMessage(cmd[:len(cmd):len(cmd)], &plain, model.MessageID{}, deaths))
	return model.AppendCompressed(cmd, &msg, c, model.MessageID{}, deaths), uint32(size)
}

// savedBytes returns what compression has saved of the body of msg, which append notes in the body.
func savedBytes(msg model.Message) int {
	if len(msg.Body) < 2 {
		return 0
	}
	return int(binary.BigEndian.Uint16(msg.Body))
}
