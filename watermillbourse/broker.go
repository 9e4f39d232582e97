package watermillbourse

import (
	"context"

	"github.com/boursemq/bourse"
)

// Exchange is the direct exchange that all messages are published to, with their topic as the routing key.
const Exchange = "watermill"

// Broker is what a Publisher and a Subscriber call: a *bourse.Broker, or a type around one, such as that of package otelbourse. Neither
// of them closes it.
//
// When the broker is closed a Subscriber subscribes once more, and only ends if that fails. So subscriptions outlast a type that closes
// its broker and opens it again, if its methods wait meanwhile.
type Broker interface {
	Declare(ctx context.Context, declarations ...bourse.Declaration) error
	Publish(ctx context.Context, m bourse.Message) error
	StartWork(ctx context.Context, queue string, h bourse.Handler, opts bourse.WorkOptions) (*bourse.Worker, error)
}

// errClosed is the error of a Publisher or a Subscriber after its Close.
type errClosed string

func (e errClosed) Error() string { return "the " + string(e) + " is closed" }

func (errClosed) Unwrap() error { return bourse.ErrClosed }
