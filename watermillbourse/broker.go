package watermillbourse

import (
	"context"

	"github.com/boursemq/bourse"
)

// Exchange is the direct exchange that all messages are published to, with their topic as the routing key.
const Exchange = "watermill"

// Broker is the interface that Publisher and Subscriber use: a *bourse.Broker, or a wrapper such as otelbourse.Broker. Neither of them
// closes it.
//
// When the broker is closed, a Subscriber tries once to resubscribe, and ends only if that fails. Subscriptions therefore survive a
// wrapper that reopens its broker, provided that its methods block during the restart.
type Broker interface {
	Declare(ctx context.Context, declarations ...bourse.Declaration) error
	Publish(ctx context.Context, m bourse.Message) error
	StartWork(ctx context.Context, queue string, h bourse.Handler, opts bourse.WorkOptions) (*bourse.Worker, error)
}

// errClosed is the error of a Publisher or a Subscriber after its Close.
type errClosed string

func (e errClosed) Error() string { return "the " + string(e) + " is closed" }

func (errClosed) Unwrap() error { return bourse.ErrClosed }
