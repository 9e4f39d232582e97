package bourse

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/route"
)

// KindHeader is the header that has the Kind.Name of a message. A message with this header is a job: if it is published to
// the default exchange and its queue does not exist, the error is ErrNotFound.
const KindHeader = "bourse.kind"

// Kind is a kind of job whose arguments are a T. Publishers and handlers share one declaration, so that they agree on the
// type. One queue can hold jobs of many kinds, and Mux gives each to its handler.
//
//	var Welcome = bourse.Kind[Email]{Name: "welcome", Queue: "mail"}
//
//	id, err := Welcome.Enqueue(ctx, b, Email{To: "ann@example.com"})
//	err = b.Work(ctx, "mail", bourse.Mux(Welcome.Handle(sendWelcome), Invoice.Handle(sendInvoice)), opts)
//
// A Kind is a value that no method changes, and the broker need not be told of it.
type Kind[T any] struct {
	// Name is stored with each job, in KindHeader, so it must stay the same while there are jobs. At most MaxNameBytes.
	Name  string
	Queue string   // where the jobs go; it may be empty if Defaults has an Exchange
	Codec Codec[T] // default JSON
	// Defaults has the other fields of each message, such as Priority, Timeout and Headers. The arguments of the job replace
	// its Body, and Name replaces its KindHeader. Without an Exchange, its RoutingKey must be empty or equal to Queue.
	Defaults Message
}

// Enqueuer is what Kind.Enqueue needs of a Broker. Types that wrap one implement it too, such as that of otelbourse.
type Enqueuer interface {
	// Enqueue is Broker.Enqueue.
	Enqueue(ctx context.Context, queue string, m Message) (id string, err error)
}

// Enqueue puts a job with v into k.Queue, and returns its id. Errors are those of Message and of Broker.Enqueue.
func (k Kind[T]) Enqueue(ctx context.Context, b Enqueuer, v T) (id string, err error) {
	if k.Queue == "" {
		return "", k.describe(engine.Invalid("Kind.Queue", "is empty; to send a job to an exchange, publish its Message"))
	}
	m, err := k.Message(v)
	if err != nil {
		return "", err
	}
	return b.Enqueue(ctx, k.Queue, m)
}

// With returns k with other Defaults: each field of m that is not zero replaces that of k, and headers are added.
//
//	id, err := Welcome.With(bourse.Message{ID: "welcome-17", Delay: time.Hour}).Enqueue(ctx, b, v)
//
// An Exchange or a RoutingKey in m changes where the jobs go. Without an exchange, the routing key names their queue and
// becomes Queue. With an exchange, Queue becomes empty: publish the result of Message, since Enqueue is refused.
func (k Kind[T]) With(m Message) Kind[T] {
	if !m.DeliverAt.IsZero() {
		k.Defaults.Delay = 0 // which would count instead
	}
	if len(k.Defaults.Headers) > 0 && m.Headers != nil {
		all := maps.Clone(k.Defaults.Headers)
		maps.Copy(all, m.Headers)
		m.Headers = all
	}
	to, from := reflect.ValueOf(&k.Defaults).Elem(), reflect.ValueOf(&m).Elem()
	for i := range from.NumField() {
		if f := from.Field(i); !f.IsZero() {
			to.Field(i).Set(f)
		}
	}
	if m.Exchange != "" || m.RoutingKey != "" {
		if k.Queue = ""; k.Defaults.Exchange == "" {
			k.Queue = m.RoutingKey
		}
	}
	return k
}

// Message returns the job with v as a message, for Publish, PublishAtomic, AckAndPublish or a Schedule. It is routed to
// k.Queue. If Defaults has an Exchange it goes there instead, with k.Name as the default of its routing key.
//
// If k.Queue does not exist, publishing the message fails with ErrNotFound, as Enqueue does. A Schedule reports that in
// ScheduleStats.NoRoute. A job that an exchange routes to no queue is dropped like any message, unless it is Mandatory.
//
// The error of Message is an *InvalidError or that of the Codec.
func (k Kind[T]) Message(v T) (Message, error) {
	if err := route.ValidateName("Kind.Name", k.Name); err != nil {
		return Message{}, k.describe(err)
	}
	m := k.Defaults
	switch {
	case m.Exchange == "" && k.Queue == "":
		return Message{}, k.describe(engine.Invalid("Kind.Queue", "is empty, and Defaults has no Exchange"))
	case m.Exchange == "" && m.RoutingKey != "" && m.RoutingKey != k.Queue:
		return Message{}, k.describe(engine.Invalid("Kind.Defaults.RoutingKey",
			"is %.255q, but Queue is %.255q; remove it, or set Defaults.Exchange", m.RoutingKey, k.Queue))
	case m.Exchange == "":
		m.RoutingKey = k.Queue
	case m.RoutingKey == "":
		m.RoutingKey = k.Name
	}
	var err error
	if m.Body, err = k.codec().Encode(v); err != nil {
		return Message{}, k.describe(fmt.Errorf("encode the body: %w", err))
	}
	m.Headers = make(map[string]any, len(k.Defaults.Headers)+1)
	maps.Copy(m.Headers, k.Defaults.Headers)
	m.Headers[KindHeader] = k.Name
	return m, nil
}

// Decode returns the arguments in m, which may come from Get or Browse. The error is an *InvalidError if m is of another
// kind, or else that of the Codec.
func (k Kind[T]) Decode(m Message) (v T, err error) {
	if is := m.Kind(); is != k.Name {
		return v, k.describe(engine.Invalid("Message.Headers", "the kind is %.255q", is))
	}
	if v, err = k.codec().Decode(m.Body); err != nil {
		return v, k.describe(fmt.Errorf("decode the body: %w", err))
	}
	return v, nil
}

// Handle returns the entry for Mux that gives the jobs of k to h. A body that cannot be decoded is rejected, because it
// would fail each time. It panics if h is nil or k has no valid Name.
func (k Kind[T]) Handle(h func(ctx context.Context, v T, d *Delivery) error) KindHandler {
	if err := route.ValidateName("Kind.Name", k.Name); err != nil {
		panic(k.describe(err))
	}
	if h == nil {
		panic(k.describe(engine.Invalid("Handler", "is nil")))
	}
	return KindHandler{k.Name, Handle(k.codec(), h)}
}

func (k Kind[T]) codec() Codec[T] {
	if k.Codec == nil {
		return JSON[T]()
	}
	return k.Codec
}

func (k Kind[T]) describe(err error) error { return errorf("kind %.255q: %w", k.Name, err) }

// Kind returns the Kind.Name of m, which is its KindHeader as text, or "" if it has none.
func (m Message) Kind() string { return (*machine.Message)(&m).Kind() }

// WithResult adapts a function that has a result for Kind.Handle or Handle. If h succeeds, its result is stored as JSON for
// Broker.Status. For another encoding call Delivery.SetResult.
//
// A queue without Queue.Status stores no results. There the job is acked, its result is discarded, and Options.Logger gets
// one warning for the queue.
//
// If the queue has a Status and the result cannot be stored, for example because it is longer than MaxResultBytes, the job
// is rejected with that reason: a retry would repeat the work and end in the same way.
func WithResult[T, R any](h func(ctx context.Context, v T, d *Delivery) (R, error)) func(context.Context, T, *Delivery) error {
	return func(ctx context.Context, v T, d *Delivery) error {
		r, err := h(ctx, v, d)
		if err != nil {
			return err
		}
		encoded, err := json.Marshal(r)
		if err != nil {
			err = fmt.Errorf("encode the result: %w", err)
		} else if err = d.SetResult(encoded); !errors.Is(err, ErrInvalid) {
			return nil // after any other error the delivery is over, and Work reports that for the ack
		}
		// A result that is too long or cannot be encoded does no harm where none is stored. The empty result finds that out.
		if !errors.Is(err, errNoStatus) && !errors.Is(d.SetResult(nil), errNoStatus) {
			return Reject(err)
		}
		if b, queue := d.b, d.lease.Consumer.Info().Queue; b.resultless.First(queue.WholeName()) {
			b.log.Warn("results of jobs are discarded, since their queue has no Status", "queue", queue.WholeName(), "cure", "Queue.Status")
		}
		return nil
	}
}

// Codec converts values of T to message bodies and back. Publishers and handlers use the same one, so that they agree.
type Codec[T any] interface {
	// Encode returns the body for v, for Message.Body. The caller owns it.
	Encode(v T) ([]byte, error)
	// Decode returns the value in body, and does not keep body.
	Decode(body []byte) (T, error)
}

// JSON is the Codec of encoding/json.
func JSON[T any]() Codec[T] { return jsonCodec[T]{} }

type jsonCodec[T any] struct{}

func (jsonCodec[T]) Encode(v T) ([]byte, error) { return json.Marshal(v) }

func (jsonCodec[T]) Decode(body []byte) (T, error) {
	var v T
	err := json.Unmarshal(body, &v)
	return v, err
}

// Handle makes a Handler from a function that takes a T. A body that cannot be decoded is rejected, because it would
// fail each time.
func Handle[T any](codec Codec[T], h func(ctx context.Context, v T, d *Delivery) error) Handler {
	return func(ctx context.Context, d *Delivery) error {
		v, err := codec.Decode(d.Body)
		if err != nil {
			return Reject(fmt.Errorf("decode the body: %w", err))
		}
		return h(ctx, v, d)
	}
}
