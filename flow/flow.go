package flow

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/model"
)

// Limits and defaults.
const (
	MaxSteps         = 1 << 20 // of a flow, including its callbacks and the steps that are added later
	MaxAfter         = 4096    // dependencies of one step
	MaxQueues        = 1024    // that one flow uses; each shard counts
	MaxIDBytes       = 100
	MaxStepNameBytes = 154
	MaxBodyBytes     = 16 << 20 // of one step, if Options.MaxBodyBytes allows that much
	// MaxResultBytes limits the results of one flow together. A step whose result does not fit still counts as done, but Result and Results
	// return ErrResultDropped for it. While a step or a callback may still ask for results, the limit is a quarter of
	// Options.MemoryLimit if that is more. A result above 4 KiB stays in the log, and hardly counts; see bourse.ResultBytesLimit.
	MaxResultBytes = 64 << 20
	// MaxEndedBytes limits the memory of all flows that have ended. Beyond it, the flow whose retention ends first is forgotten early.
	MaxEndedBytes = 128 << 20
	// MaxDoneBytes limits the memory that the done steps of all running flows take, with their results. If Options.MemoryLimit is higher,
	// that is the limit instead. Beyond the limit, the flow that has been stuck for longest forgets its done steps and keeps running; see
	// Status.Forgotten. Neither ended flows nor done steps count against Options.MemoryLimit. Results that a step or a callback may still
	// ask for are never forgotten. They have a second allowance of this size, and count against Options.MemoryLimit beyond it.
	MaxDoneBytes = 128 << 20
	// MaxKeptBytes limits the jobs that all failed flows keep for Retry. Each counts with its size and 192 bytes. Beyond the limit, the
	// flow whose retention ends first drops its jobs, and can no longer be retried. Kept jobs do not count against Options.MemoryLimit.
	MaxKeptBytes = 512 << 20

	DefaultRetention = 24 * time.Hour
	MaxRetention     = 90 * 24 * time.Hour
	// OpenTimeout is how long a flow waits for further steps from an interrupted Start or an unclosed Batch. It is then cancelled. The
	// time starts again after an outage of the broker.
	OpenTimeout = time.Hour
)

// Header is the message header that holds the ID of a step's flow. A second header, "bourse.flow.run", distinguishes that flow from a later
// one with the same ID. An idempotency key of your own should include that second header, since the IDs of the steps repeat too.
//
// A step that is published again is an ordinary job, for which no flow waits. It has the ID of the flow in "bourse.copy" instead.
const Header = "bourse.flow"

// These are the step names of the callbacks. Other steps cannot use them, except for "OnFailure" in a flow without Flow.OnFailure.
const (
	OnSuccess = "OnSuccess"
	OnFailure = "OnFailure"
	OnEnd     = "OnEnd"
)

// Flow describes a flow to start.
type Flow struct {
	// ID identifies the flow until its retention is over, and is generated if empty. It has at most MaxIDBytes and no slash. Starting a
	// flow again with the same ID stores only the steps that are missing, so an ID makes Start idempotent. That also holds for a flow that
	// has ended or was cancelled: it does not run again.
	ID string
	// Name labels the flow in lists, such as "import". It is optional, and has at most bourse.MaxNameBytes.
	Name string
	// Steps may be in any order. Steps that become ready together enter their queue in this order.
	Steps []Step

	// OnSuccess runs when all steps have succeeded. OnEnd runs when all steps have ended in any way, also after Cancel. Both are optional,
	// and neither waits for the other. The flow ends when its callbacks have ended.
	OnSuccess, OnEnd Job
	// OnFailure undoes the work of a flow whose steps have failed or were cancelled; see Effects. It is released once, after all handlers
	// of the steps have returned or lost their deliveries, and OnEnd waits for it. From then on the flow cannot be retried. The failure of
	// another callback does not release it.
	OnFailure Job

	// OnDead says what happens when a step is dead-lettered, unless the step has its own; see Job.OnDead.
	OnDead Policy
	// Timeout cancels the flow if its steps have not ended that long after its start, even while it waits for a replay. Outages count.
	// Callbacks are never cancelled, but after the timeout the flow no longer waits for the replay of a dead one. 0 means no limit, and
	// the most is bourse.MaxDelay.
	Timeout time.Duration
	// Retention is how long the status and the results are kept after the flow has ended: DefaultRetention if 0, at most MaxRetention.
	Retention time.Duration

	// WaitForRoom makes Start wait at a full queue with bourse.Block, as a Batch always does. It is not stored, and not compared.
	WaitForRoom bool
}

// Policy says what a flow does when a step is dead-lettered, after its retries.
type Policy uint8

const (
	// WaitForReplay holds back the steps that depend on the dead step until bourse.Broker.Replay has returned it to its queue and it has
	// succeeded. Other steps keep running. If a step ends without a dead letter, because its queue discards dead letters or because it was
	// aborted or purged, there is nothing to replay. So it is if its dead letter expires, or is purged or consumed. The steps that depend
	// on it, directly or through others, are then cancelled when their turn comes. All others run, and the flow ends as failed.
	//
	// The flow follows up to 16 copies of a dead letter, also into other dead-letter queues, and waits as long as one is left. Republishing
	// a dead letter consumes it. A dead callback is waited for like a step; under the other policies it fails the flow.
	WaitForReplay Policy = iota
	// CancelRest cancels all steps that have not ended, as Cancel does, and the flow fails.
	CancelRest
	// Continue releases the steps that depend on the dead step; they find no result for it. The flow ends as failed, unless this
	// is the step's own policy; see Job.OnDead.
	Continue
)

// String returns "wait", "cancel" or "continue".
func (p Policy) String() string {
	if p > Continue {
		return "invalid"
	}
	return [...]string{"wait", "cancel", "continue"}[p]
}

// MarshalText returns String.
func (p Policy) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// UnmarshalText is the inverse of MarshalText.
func (p *Policy) UnmarshalText(text []byte) error {
	for known := range Continue + 1 {
		if known.String() == string(text) {
			*p = known
			return nil
		}
	}
	return engine.Invalid("Policy", `is %.64q, want "wait", "cancel" or "continue"`, text)
}

// Job is a job of some kind with its arguments. The zero value is no job.
type Job struct {
	message *bourse.Message
	err     error
	onDead  model.StepPolicy
}

// OnDead returns j with a policy of its own, in place of Flow.OnDead. With Continue the job is optional: if it dies, the flow goes on, and
// can still end as Done.
func (j Job) OnDead(p Policy) Job {
	j.onDead = model.OwnPolicy(model.FlowPolicy(p))
	return j
}

// NewJob encodes a job. If that fails, the call that gets the job returns the error.
//
// The kind needs a Queue, which must be durable. Its Defaults apply, and a Delay among them counts from the release of the step. The job's
// ID is the flow's ID, a slash and the step's name, so the kind cannot set one, and Queue.Dedup never drops a step.
//
// A step is stored durably even if its message is Transient. If its handler publishes it again with AckAndPublish, the step is done and the
// copy is a plain job. To run a step later, use Delivery.Release.
func NewJob[T any](kind bourse.Kind[T], args T) Job {
	m, err := kind.Message(args)
	// A Batch buffers its jobs. Only these fields can share memory with the caller, since JSON returns a new body.
	if kind.Codec != nil || kind.Defaults.Headers != nil || m.Retry != nil || m.Properties != nil {
		backend.MessageOf(&m).CloneContent()
	}
	return Job{message: &m, err: err}
}

// Step is a job that waits for other steps.
type Step struct {
	Name  string // unique in the flow; at most MaxStepNameBytes
	Job   Job
	After []string // the steps that must end first, together with all steps that they add
}

// NewStep returns a step with the result of NewJob.
func NewStep[T any](name string, kind bourse.Kind[T], args T, after ...string) Step {
	return Step{name, NewJob(kind, args), slices.Clone(after)}
}

// OnDead returns s with the result of Job.OnDead.
func (s Step) OnDead(p Policy) Step {
	s.Job = s.Job.OnDead(p)
	return s
}

// Chain returns copies of the steps in which each also waits for the one before it.
func Chain(steps ...Step) []Step {
	chain := slices.Clone(steps)
	for i := 1; i < len(chain); i++ {
		chain[i].After = append(slices.Clip(chain[i].After), chain[i-1].Name)
	}
	return chain
}

// Start stores a flow durably, releases the steps that wait for nothing, and returns the flow's ID.
//
// Nothing is stored if the error is a *bourse.InvalidError (for example for a cycle, or an unknown name in After), bourse.ErrNotFound for a
// queue that does not exist, or ErrQueueFull (see Flow.WaitForRoom). Like Publish, Start blocks while Options.MemoryLimit is reached.
// Repeating steps that are already stored needs no room, either in memory or in their queues. If the message group of a step is full, the
// error is bourse.ErrGroupFull, also with WaitForRoom.
//
// ErrPrecondition means that the ID belongs to a flow with other steps, arguments or settings. Everything that is stored of a job is
// compared, except what can differ between two attempts: trace headers, values of type time.Time, and a Delay, TTL or Timeout that is not a
// whole number of milliseconds, which suggests that it was computed from the clock. Steps that are stored in the old format are
// compared in less detail.
//
// A flow of up to 255 steps and 4 MiB is stored in one commit. A larger one takes several, and its first steps may run meanwhile. If the
// error matches bourse.ErrUnknownOutcome, some or all steps may be stored, and the ID is returned too: call Start again with that ID.
// Otherwise an incomplete flow is cancelled after OpenTimeout. A Start of more than 4,096 steps can also get ErrUnknownOutcome if a
// message group is full.
//
// The comparison of a repeat also ignores the order of the steps, DeliverAt and Timestamp.
func Start(ctx context.Context, b *bourse.Broker, f Flow) (id string, err error) {
	s, err := newSubmission(b, &f)
	if err == nil && len(f.Steps) == 0 {
		err = engine.Invalid("Flow.Steps", "is empty")
	}
	if err == nil {
		s.next.Digest = digest(&f)
		err = s.sendGraph(ctx, f.Steps)
	}
	if err == nil {
		return f.ID, nil
	}
	if errors.Is(err, bourse.ErrUnknownOutcome) {
		id = f.ID
	}
	return id, errtext.Errorf("start flow %.255q: %w", cmp.Or(f.Name, f.ID), err)
}

// Add extends the flow of a running step, and returns when the new steps are durable. They wait until the running step has been acked, and
// the steps that wait for the running step then wait for them too. After can name only steps that the same step has added.
//
// Steps that an earlier attempt has added stay, and are skipped if they are added again. So give them names that do not depend on the
// attempt. If such a step differs, the stored one stays, and a warning is logged. The callbacks cannot add steps.
//
// Errors are those of Start, and those of Delivery.Ack if d has ended. ErrPrecondition means that the step has ended, that its flow is
// being cancelled, or that d is a dead letter or a copy of the step.
//
// Added steps can add more. In a Batch their names cannot be numbers. With Continue, the death of the running step releases them too. Add
// never waits at a full queue, but fails with bourse.ErrQueueFull, unless it needs no room (see bourse.Block). A full message group does
// not refuse it, since the running step may hold the only slot of that group.
func Add(ctx context.Context, b *bourse.Broker, d *bourse.Delivery, steps ...Step) error {
	id, name, err := stepOf(d)
	if err == nil && len(steps) > 0 {
		s := &submission{Parts: backend.PartsOf(b)}
		s.next.Run = model.RunOf(d.Headers)
		s.next.Flow = id
		s.next.Parent = name
		err = s.checkParent(ctx, d, steps)
		if err == nil {
			err = s.sendGraph(ctx, steps)
		}
	}
	if err != nil {
		return errtext.Errorf("add steps to flow %q: %w", id, err)
	}
	return nil
}

// Cancel removes the steps of a flow that have not ended, and cancels the contexts of their running handlers as bourse.Broker.Abort does.
// OnFailure and OnEnd run afterwards. Cancel returns when the request is durable; use Wait for the end of the flow.
//
// Once only the callbacks are left, Cancel gives up those that wait for a replay, and otherwise does nothing. A flow that has failed
// stays Failed, but drops the jobs that it has kept for Retry. The error is bourse.ErrNotFound if there is no such flow.
func Cancel(ctx context.Context, b *bourse.Broker, id string) error {
	if err := backend.PartsOf(b).Backend.CancelFlow(ctx, id); err != nil {
		return errtext.Errorf("cancel flow %.255q: %w", id, err)
	}
	return nil
}

// Of returns the flow and the step that a delivered or browsed message belongs to, or is a copy of.
func Of(m bourse.Message) (id, step string, ok bool) {
	return identity.StepOrCopyOf(backend.MessageOf(&m))
}

func stepOf(d *bourse.Delivery) (id, step string, err error) {
	id, step, ok := Of(d.Message)
	if !ok {
		return "", "", engine.Invalid("Delivery", "is the job %.255q, which is not a step of a flow", d.ID)
	}
	return id, step, nil
}

// callbacks returns the callbacks of f as steps, including those without a job.
func (f *Flow) callbacks() []Step {
	return []Step{{Name: OnSuccess, Job: f.OnSuccess}, {Name: OnFailure, Job: f.OnFailure}, {Name: OnEnd, Job: f.OnEnd}}
}

// newSubmission gives f an ID if it has none, and starts the submission with the callbacks, so that even an abandoned flow has them.
func newSubmission(b *bourse.Broker, f *Flow) (*submission, error) {
	if f.ID == "" {
		f.ID = rand.Text()
	}
	s := &submission{Parts: backend.PartsOf(b), waits: f.WaitForRoom}
	s.next.Flow = f.ID
	s.next.FlowSettings = model.FlowSettings{
		Name: f.Name, Policy: model.FlowPolicy(f.OnDead), Retention: cmp.Or(f.Retention, DefaultRetention),
		Timeout: f.Timeout, OnFailure: f.OnFailure.message != nil,
	}
	if err := s.next.FlowAddition.Check(); err != nil {
		err.Field = "Flow." + err.Field
		return s, err
	}
	for _, callback := range f.callbacks() {
		if callback.Job.message == nil {
			continue
		}
		if err := s.check(&callback); err != nil {
			return s, err
		}
		s.add(&callback, callback.size())
	}
	return s, nil
}
