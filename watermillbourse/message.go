package watermillbourse

import (
	"context"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/boursemq/bourse"
)

type deliveryKey struct{}

// Delivery returns the bourse delivery behind a message from a Subscriber, or nil for any other message. Use it for what watermill does
// not expose, such as Failures and Deaths. After calling its Reject, NackAfter or Release, you must still call msg.Ack or msg.Nack, which
// then has no effect on the queue.
func Delivery(msg *message.Message) *bourse.Delivery {
	d, _ := msg.Context().Value(deliveryKey{}).(*bourse.Delivery)
	return d
}

func toBourse(topic string, msg *message.Message) (bourse.Message, error) {
	m := bourse.Message{Exchange: Exchange, RoutingKey: topic, ID: msg.UUID, Body: msg.Payload}
	m.Headers = make(map[string]any, len(msg.Metadata))
	for name, value := range msg.Metadata {
		m.Headers[name] = value
	}
	if until := msg.Metadata.Get(delay.DelayedUntilKey); until != "" {
		var err error
		m.DeliverAt, err = time.Parse(time.RFC3339, until)
		if err != nil {
			reason := fmt.Sprintf("%s is %.64q, which is not a valid time", delay.DelayedUntilKey, until)
			return m, &bourse.InvalidError{Field: "Metadata", Reason: reason}
		}
	}
	return m, nil
}

// fromBourse converts a delivery to a watermill message. The delivery may come from another kind of publisher, so headers of any type
// become text.
func fromBourse(ctx context.Context, d *bourse.Delivery) *message.Message {
	msg := message.NewMessageWithContext(context.WithValue(ctx, deliveryKey{}, d), d.ID, d.Body)
	for name, value := range d.Headers {
		switch value := value.(type) {
		case string:
			msg.Metadata[name] = value
		case []byte:
			msg.Metadata[name] = string(value)
		case time.Time:
			msg.Metadata[name] = value.UTC().Format(time.RFC3339Nano)
		default:
			msg.Metadata[name] = fmt.Sprint(value)
		}
	}
	return msg
}
