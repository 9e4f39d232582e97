package bourse

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"strings"
	"sync"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/jobs/collect"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
)

// Kind is a job type with arguments of type T. Publishers and handlers share one Kind value, so the compiler checks that they agree. A
// queue can hold jobs of many kinds, and Mux dispatches each to its handler. A Kind needs no registration, and its methods never modify it.
//
//	var Welcome = bourse.Kind[Email]{Name: "welcome", Queue: "mail"}
//
//	id, err := Welcome.Enqueue(ctx, b, Email{To: "ann@example.com"})
//	err = b.Work(ctx, "mail", bourse.Mux(Welcome.Handle(sendWelcome), Invoice.Handle(sendInvoice)), opts)
type Kind[T any] struct {
	Name  string   // at most MaxNameBytes; stored in each job's KindHeader, so do not change it while jobs exist
	Queue string   // the queue for the jobs; may be empty if Defaults has an Exchange
	Codec Codec[T] // default JSON
	// Defaults is the template for each message, with fields such as Priority, Timeout, MaxRetries, Retry and Headers. Its Body and
	// KindHeader are overwritten. Without an Exchange, its RoutingKey must be empty or equal to Queue.
	Defaults Message
	// Unique derives each job's Message.ID from Name, the GroupID and the encoded arguments, so that the jobs of one group with equal
	// arguments are duplicates. The queue's Dedup determines for how long, and what a duplicate does. Publishing such a job to a queue
	// without Dedup fails with an *InvalidError. The Codec must encode equal values alike, as JSON does. An ID in Defaults takes
	// precedence. If you set the GroupID in the result of Message, publishing derives the ID again.
	Unique bool
	// UniqueKey, if not nil, is Unique by a part of the arguments: jobs are duplicates if it returns the same key for them.
	UniqueKey func(v T) string
}

// KindHeader is the header that holds the Kind.Name of a job.
const KindHeader = "bourse.kind"

// Enqueue adds a job with the arguments v to k.Queue and returns its ID. Errors are those of Kind.Message and Broker.Enqueue.
func (k Kind[T]) Enqueue(ctx context.Context, b Enqueuer, v T) (id string, err error) {
	m, err := k.messageForQueue(v)
	if err != nil {
		return "", err
	}
	return b.Enqueue(ctx, k.Queue, m)
}

// Enqueuer is the part of a Broker that Kind.Enqueue needs. Wrappers, such as that of otelbourse, implement it too.
type Enqueuer interface {
	// Enqueue is Broker.Enqueue.
	Enqueue(ctx context.Context, queue string, m Message) (id string, err error)
}

// Submit is Enqueue, and also reports whether the job was a duplicate. Errors are those of Kind.Message and Broker.Submit.
func (k Kind[T]) Submit(ctx context.Context, b Submitter, v T) (Submitted, error) {
	m, err := k.messageForQueue(v)
	if err != nil {
		return Submitted{}, err
	}
	return b.Submit(ctx, k.Queue, m)
}

// SubmitBatch publishes a job for each of vs, as Broker.SubmitBatch does. After an error of Kind.Message it publishes none.
func (k Kind[T]) SubmitBatch(ctx context.Context, b Submitter, vs []T) (_ []Submitted, err error) {
	ms := make([]Message, len(vs))
	for i, v := range vs {
		ms[i], err = k.Message(v)
		if err != nil {
			return nil, errorf("job %d: %w", i, err)
		}
	}
	return b.SubmitBatch(ctx, ms)
}

// Submitter is the part of a Broker that Kind.Submit and Kind.SubmitBatch need. Wrappers, such as that of otelbourse, implement it too.
type Submitter interface {
	// Submit is Broker.Submit.
	Submit(ctx context.Context, queue string, m Message) (Submitted, error)
	// SubmitBatch is Broker.SubmitBatch.
	SubmitBatch(ctx context.Context, ms []Message) ([]Submitted, error)
}

// With returns a copy of k in which the non-zero fields of m override Defaults. Headers are merged.
//
//	id, err := Welcome.With(bourse.Message{ID: "welcome-17", Delay: time.Hour}).Enqueue(ctx, b, v)
//
// An Exchange or RoutingKey in m redirects the jobs. Without an exchange, the routing key becomes Queue. With an exchange, Queue becomes
// empty and Enqueue fails: publish the result of Message instead.
func (k Kind[T]) With(m Message) Kind[T] {
	m.plain().CloneContent()
	if !m.DeliverAt.IsZero() {
		k.Defaults.Delay = 0 // it would take precedence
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
		k.Queue = ""
		if k.Defaults.Exchange == "" {
			k.Queue = m.RoutingKey
		}
	}
	return k
}

// Message returns a job with the arguments v, for Publish, PublishAtomic, AckAndPublish or a Schedule. Its error is an *InvalidError or
// that of the Codec.
//
// The job is addressed to k.Queue. If that queue does not exist, publishing fails with ErrNotFound, and a Schedule waits. If Defaults
// has an Exchange, the job goes there instead, with k.Name as the default routing key. It is then dropped if it is unroutable and not
// Mandatory, like any message.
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
	m.Body, err = k.codec().Encode(v)
	if err != nil {
		return Message{}, k.describe(fmt.Errorf("encode the body: %w", err))
	}
	m.Headers = make(map[string]any, len(k.Defaults.Headers)+1)
	maps.Copy(m.Headers, k.Defaults.Headers)
	m.Headers[KindHeader] = k.Name
	switch {
	case m.ID != "":
	case k.UniqueKey != nil:
		m.ID = identity.UniqueID(k.Name, []byte(k.UniqueKey(v)), m.GroupID)
	case k.Unique:
		m.ID = identity.UniqueID(k.Name, m.Body, m.GroupID)
	}
	return m, nil
}

// messageForQueue is Message for a call that needs k.Queue.
func (k Kind[T]) messageForQueue(v T) (Message, error) {
	if k.Queue == "" {
		return Message{}, k.describe(engine.Invalid("Kind.Queue", "is empty; to send a job to an exchange, publish its Message"))
	}
	return k.Message(v)
}

// Decode returns the arguments of a job, such as one from Browse. Errors: that of the Codec, or an *InvalidError if m is of another kind.
func (k Kind[T]) Decode(m Message) (v T, err error) {
	if is := m.Kind(); is != k.Name {
		return v, k.describe(engine.Invalid("Message.Headers", "the kind is %.255q", is))
	}
	v, err = k.codec().Decode(m.Body)
	if err != nil {
		return v, k.describe(fmt.Errorf("decode the body: %w", err))
	}
	return v, nil
}

// Kind returns the KindHeader of m as a string, or "" if there is none.
func (m Message) Kind() string { return m.plain().Kind() }

// Handle returns the Mux entry that passes jobs of this kind to h. Like the function Handle, it rejects a job that cannot be decoded. It
// panics if h is nil or k.Name is invalid.
func (k Kind[T]) Handle(h func(ctx context.Context, v T, d *Delivery) error) KindHandler {
	if err := route.ValidateName("Kind.Name", k.Name); err != nil {
		panic(k.describe(err))
	}
	if h == nil {
		panic(k.describe(engine.Invalid("Handler", "is nil")))
	}
	return KindHandler{k.Name, Handle(k.codec(), h)}
}

// Handle returns a Handler that decodes the body and calls h. It rejects a message that cannot be decoded, since retries would fail too.
func Handle[T any](codec Codec[T], h func(ctx context.Context, v T, d *Delivery) error) Handler {
	used := new(any(codec))
	return func(ctx context.Context, d *Delivery) error {
		v, err := codec.Decode(d.Body)
		if err != nil {
			return Reject(fmt.Errorf("decode the body: %w", err))
		}
		d.unacked.Codec = used
		return h(ctx, v, d)
	}
}

func (k Kind[T]) codec() Codec[T] {
	if k.Codec == nil {
		return JSON[T]()
	}
	return k.Codec
}

func (k Kind[T]) describe(err error) error { return errorf("kind %.255q: %w", k.Name, err) }

// Codec converts values of T to and from message bodies. Publishers and handlers must use the same Codec.
type Codec[T any] interface {
	// Encode returns the Message.Body for v. The caller owns the result.
	Encode(v T) ([]byte, error)
	// Decode returns the value in body. It must not retain body.
	Decode(body []byte) (T, error)
}

// JSON returns a Codec that uses encoding/json. It refuses to encode a struct that has fields, none of them exported, and no marshaler,
// since nothing of it would arrive. As a part of the value, such a struct is accepted while it is zero.
func JSON[T any]() Codec[T] { return jsonCodec[T]{} }

type jsonCodec[T any] struct{}

func (jsonCodec[T]) Encode(v T) ([]byte, error) { return backend.Marshal(v) }

func (jsonCodec[T]) Decode(body []byte) (T, error) {
	var v T
	err := json.Unmarshal(body, &v)
	return v, err
}

// KindHandler is the Mux entry for one kind. Kind.Handle creates a typed one.
type KindHandler struct {
	Kind    string // a Kind.Name, or "" for messages without a kind
	Handler Handler
}

// Mux returns a Handler that dispatches each message to the handler for its kind. It panics if a handler is nil or a kind has two.
//
// A message without a matching handler is requeued for a process that knows its kind, such as a newer release. This never counts as a
// failure, and is logged once per kind and queue. The Handler returns ErrUnknownKind after it has settled the delivery, so that no
// Middleware can ack the message by mistake.
//
// The message goes to another consumer if one has room, regardless of consumer priorities. Otherwise it backs off for 100 ms or less at
// first, doubling up to 30 s, or longer if there are many such messages. Meanwhile other messages pass it, but its TTL runs and it blocks
// its group. Its JobRecord has UnknownKind, and if no worker takes it for some minutes, Stats.JobProblems lists the kind. If no process
// ever handles the kind, the message stays until it is cancelled or expires. With Queue.SingleActiveConsumer it waits until the active
// consumer knows its kind.
//
// After 32 deliveries, or about ten minutes, a message that every consumer has refused rests: it comes back only once an hour. A consumer
// that subscribes or becomes the active one wakes the resting messages, 50 a second. So to add a kind, start a new Work.
//
// Each of these deliveries counts in Delivery.Deliveries and against Queue.Rate. From their fourth delivery on, such messages use at most
// about a third of a consumer's time and of that rate, and at most 100 return per second. To let another consumer take one, the Work stops
// fetching from the queue for 0.2 s, at most once per second.
func Mux(handlers ...KindHandler) Handler {
	byKind := make(map[string]Handler, len(handlers))
	for _, h := range handlers {
		switch {
		case h.Handler == nil:
			panic(errorf("mux: kind %.255q: %w", h.Kind, engine.Invalid("KindHandler.Handler", "is nil")))
		case byKind[h.Kind] != nil:
			panic(errorf("mux: %w", engine.Invalid("KindHandler.Kind", "%.255q has two handlers", h.Kind)))
		}
		byKind[h.Kind] = h.Handler
	}
	return func(ctx context.Context, d *Delivery) error {
		kind := d.Kind()
		if h := byKind[kind]; h != nil {
			return h(ctx, d)
		}
		if d.b != nil { // otherwise a test constructed d
			d.b.unknownKinds.warnOnce(d.b.log, d.Queue, kind, d.ID)
			var j jobhealth.Job
			d.describeJob(&j)
			d.b.health.Unknown(j, d.b.clock.Shown().Sub(d.EnqueuedAt))
			d.unacked.PutBack(ctx, d.b.clock, j.Round, model.UnknownKind)
		}
		return fmt.Errorf("%w %.255q", ErrUnknownKind, kind)
	}
}

// unknownKinds is the set of unknown kinds that were logged. It never evicts, or a stream of new names would flood the log.
type unknownKinds struct {
	mu     sync.Mutex // guards logged; leaf lock
	logged map[queueKind]bool
}

type queueKind struct{ queue, kind string }

// queueKindOf returns a key with a bounded, valid UTF-8 kind, which shares no memory with a delivery.
func queueKindOf(queue, kind string) queueKind {
	return queueKind{strings.Clone(queue), strings.Clone(strings.ToValidUTF8(kind[:min(len(kind), MaxNameBytes)], "?"))}
}

// maxUnknownKinds limits the number of kinds that a broker logs.
const maxUnknownKinds = 1000

// warnOnce logs the first message of each unknown kind in each queue.
func (u *unknownKinds) warnOnce(log *slog.Logger, queue, kind, id string) {
	key := queueKindOf(queue, kind)
	u.mu.Lock()
	before := len(u.logged)
	first := before <= maxUnknownKinds && !u.logged[key]
	if first {
		if u.logged == nil {
			u.logged = map[queueKind]bool{}
		}
		u.logged[key] = true
	}
	u.mu.Unlock()
	switch {
	case !first:
	case before == maxUnknownKinds:
		log.Warn("further unknown kinds are not logged", "queue", queue, "kinds", before)
	default:
		log.Warn("no handler for this kind; its messages are requeued", "queue", queue, "kind", key.kind, "id", strings.Clone(id))
	}
}

// HandleMany returns the Mux entry that passes jobs of this kind to h, up to many.Size in one call, in the order of their delivery. It
// panics if h is nil, or k.Name or many is invalid. A job that cannot be decoded is rejected alone. Middleware runs for each job, and the
// job counts against WorkOptions.Concurrency and the limits of its queue until the call returns. Calls may run concurrently.
//
// The result of h is the outcome of each job that has none from Job.Fail or Job.Succeed: nil acks, and an error or a panic fails. So an
// error from Reject dead-letters all those jobs; to reject one, pass it to Job.Fail.
//
// ctx has the values of the Work's context, and none of any job. It ends at the earliest deadline of an unsettled job, or when the contexts
// of all jobs have ended; see Handler. A job that is aborted before its call starts is left out.
//
// Jobs that have failed run apart from fresh ones, in calls that halve with each failure and grow again while they succeed. A job that has
// failed is alone on its last attempt, so one poison job dead-letters no other. With NoRetry, a failed call dead-letters all its jobs.
//
// With WorkOne, or a Delivery that does not come from a Work, each call has one job.
//
// A crash counts a failure for the jobs of all calls. So when a Work first gets jobs that have failed elsewhere, at least twice or up to
// their last attempt, it requeues them for up to a second, without a failure, and they come back one by one.
func (k Kind[T]) HandleMany(many Many, h func(ctx context.Context, jobs []Job[T]) error) KindHandler {
	switch {
	case h == nil:
		panic(k.describe(engine.Invalid("Handler", "is nil")))
	case many.Size < 0 || many.Size > MaxPrefetch:
		panic(k.describe(engine.Invalid("Many.Size", "%d, must be 0 to %d", many.Size, MaxPrefetch)))
	case many.Wait < 0:
		panic(k.describe(engine.Invalid("Many.Wait", "%v is negative", many.Wait)))
	}
	calls := &collect.Handler{
		Kind: k.Name, Size: cmp.Or(many.Size, defaultManySize), Wait: cmp.Or(many.Wait, defaultManyWait), ByGroup: many.ByGroup,
		Run: func(ctx context.Context, members []*collect.Job) error {
			jobs := make([]Job[T], len(members))
			for i, m := range members {
				jobs[i], _ = m.Value.(Job[T]) // the function below stores nothing else
			}
			return h(ctx, jobs)
		},
	}
	return k.Handle(func(ctx context.Context, v T, d *Delivery) error {
		m := &collect.Job{
			Context: ctx, Queue: d.Queue, Group: d.GroupID, ID: d.ID, Tag: d.Tag,
			Failures: d.Failures, LastRetry: d.Failures > 0 && d.LastAttempt(),
		}
		m.Value = Job[T]{Args: v, Delivery: d, member: m}
		return d.unacked.Collect(calls, m)
	})
}

// Many says which jobs share a call of a handler of Kind.HandleMany. A call has jobs of one kind and one queue, from any of its shards. It
// starts at the first of these moments:
//
//   - It has Size jobs, or as many as Queue.Concurrency admits.
//   - Wait has passed since its first job, or one of its jobs has waited for a tenth of its timeout or ack deadline, or half of its
//     remaining TTL.
//   - All handlers of the Work wait for a call, so that no further job can come.
//   - The Work stops.
//
// WorkOptions.Concurrency counts jobs, not calls: for n full calls at a time, set it to n × Size. If it is below Size, or a limit of the
// queue keeps calls from filling, Options.Logger gets one warning that names the setting.
type Many struct {
	Size int           // the most jobs in a call; default 100, at most MaxPrefetch
	Wait time.Duration // how long a call waits for more jobs; default 50 ms
	// ByGroup gives each Message.GroupID calls of its own, such as for a tenant's API key. Raise Queue.GroupConcurrency too, which by
	// default admits one job of a group at a time.
	ByGroup bool
}

const (
	defaultManySize = 100
	defaultManyWait = 50 * time.Millisecond
)

// Job is one job in a call of a handler of Kind.HandleMany. Copies of a Job refer to the same job, so the handler may sort and filter its
// slice. If the handler settles the Delivery itself, that takes effect at once, and all other outcomes are ignored.
type Job[T any] struct {
	Args T
	*Delivery

	member *collect.Job // nil if a test constructed the Job
}

// Fail makes err the outcome of this job when the call returns, whatever the call returns. err may come from Reject or RetryAfter. The
// first failure counts, also over Succeed. Fail is safe for concurrent use, and does nothing if err is nil or the call has returned.
func (j Job[T]) Fail(err error) {
	if j.member != nil && err != nil {
		j.member.Fail(err)
	}
}

// Succeed has this job acked when the call returns, even if the call returns an error or panics. It is safe for concurrent use, and does
// nothing once the call has returned.
func (j Job[T]) Succeed() {
	if j.member != nil {
		j.member.Succeed()
	}
}

// Context returns the context that a Handler would get for this job alone: it has the values of its middleware, such as its trace, and ends
// at its own timeout or when it is aborted.
func (j Job[T]) Context() context.Context {
	if j.member == nil {
		return context.Background()
	}
	return j.member.Context
}

// ResultKind is a Kind whose jobs return a result of type R, which is stored as JSON. Its queue needs Queue.Status.
//
//	var Resize = bourse.ResultKind[Image, Thumbnail]{Kind: bourse.Kind[Image]{Name: "resize", Queue: "images"}}
//
//	thumbnail, err := Resize.Call(ctx, b, image)
type ResultKind[T, R any] struct{ Kind[T] }

// With is Kind.With.
func (k ResultKind[T, R]) With(m Message) ResultKind[T, R] { return ResultKind[T, R]{k.Kind.With(m)} }

// Handle is Kind.Handle for a function that returns the result; see WithResult. It panics if h is nil or k.Name is invalid.
func (k ResultKind[T, R]) Handle(h func(ctx context.Context, v T, d *Delivery) (R, error)) KindHandler {
	if h == nil {
		return k.Kind.Handle(nil)
	}
	return k.Kind.Handle(WithResult(h))
}

// Call enqueues a job and waits for its result. Errors are those of Kind.Enqueue and Wait. The job is not cancelled if ctx ends: to wait
// for it again later, or to Abort it, call Enqueue and Wait separately.
func (k ResultKind[T, R]) Call(ctx context.Context, b Caller, v T) (result R, err error) {
	id, err := k.Enqueue(ctx, b, v)
	if err != nil {
		return result, err
	}
	result, err = k.Wait(ctx, b, id)
	if errors.Is(err, errNoStatus) {
		err = errorf("job %.255q is enqueued, but: %w", id, err)
	}
	return result, err
}

// Wait blocks until the job with that ID in k.Queue has ended, and returns its result. Errors: a *JobError if the job is dead or
// cancelled, ErrNoResult, that of decoding the result, and those of Broker.Wait.
func (k ResultKind[T, R]) Wait(ctx context.Context, b Waiter, id string) (result R, err error) {
	if k.Queue == "" {
		return result, k.describe(engine.Invalid("Kind.Queue", "is empty, so there is no queue to wait at"))
	}
	switch s, err := b.Wait(ctx, k.Queue, id); {
	case err != nil:
		return result, err
	case s.State != JobDone:
		return result, &JobError{ID: id, Status: s}
	case len(s.Result) == 0:
		return result, k.describe(fmt.Errorf("job %.255q: %w", id, ErrNoResult))
	default:
		if err := json.Unmarshal(s.Result, &result); err != nil {
			return result, k.describe(fmt.Errorf("decode the result of job %.255q: %w", id, err))
		}
	}
	return result, nil
}

// Caller is the part of a Broker that ResultKind.Call needs.
type Caller interface {
	Enqueuer
	Waiter
}

// Waiter is the part of a Broker that ResultKind.Wait needs.
type Waiter interface {
	// Wait is Broker.Wait.
	Wait(ctx context.Context, queue, id string) (Status, error)
}

// WithResult adapts a function that returns a result to Kind.Handle or Handle. If h succeeds, its result is stored as JSON for
// Broker.Status. For another encoding, call Delivery.SetResult.
//
// If the result cannot be stored, for example because it exceeds ResultBytesLimit, the job is rejected, since a retry would repeat the work
// and fail again. A queue without Queue.Status acks the job, and discards a result that no Queue.History keeps, with one warning.
func WithResult[T, R any](h func(ctx context.Context, v T, d *Delivery) (R, error)) func(context.Context, T, *Delivery) error {
	return func(ctx context.Context, v T, d *Delivery) error {
		r, err := h(ctx, v, d)
		if err != nil {
			return err
		}
		encoded, err := backend.Marshal(r)
		if err != nil {
			err = fmt.Errorf("encode the result: %w", err)
		} else {
			err = d.SetResult(encoded)
			switch {
			case errors.Is(err, ErrInvalid):
			case err == nil, d.unacked.Check() != nil: // Work reports for the ack that the delivery has ended
				return nil
			default:
				return err
			}
		}
		// A bad result is harmless if nobody can wait for it.
		if d.b == nil || d.unacked.Consumer.Settings().Status.Window != 0 || d.isStep() {
			return Reject(err)
		}
		if b, queue := d.b, d.unacked.Consumer.Info().Queue; b.noStatus.First(queue.DeclaredName()) {
			b.log.Warn("results of jobs are discarded, since their queue has no Status", "queue", queue.DeclaredName(),
				"cure", "Queue.Status")
		}
		return nil
	}
}
