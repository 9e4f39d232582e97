package machine

import "github.com/boursemq/bourse/internal/model"

// amqpFlag says that a machine has had a message with Properties or MoreKeys. Its snapshots then have amqpLayout, so that an earlier
// release refuses them, and does not take the messages for corrupt. It stays set, since a machine cannot tell when the last one has left.
type amqpFlag bool

func (c *amqpFlag) note(a *model.Attributes) {
	if a.Flags&(model.FlagProperties|model.FlagMoreKeys) != 0 {
		*c = true
	}
}
