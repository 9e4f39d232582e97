package collect

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/model"
)

// Handler has the arguments of one Kind.HandleMany, with defaults filled in. It is immutable, and may serve many collectors.
type Handler struct {
	Kind    string
	Size    int
	Wait    time.Duration
	ByGroup bool
	Run     func(ctx context.Context, jobs []*Job) error // user code
}

// RunAlone calls h with only j, on the caller's goroutine, and returns the outcome of j. It is for a delivery that belongs to no Work.
func (h *Handler) RunAlone(j *Job) error { return j.outcome(h.Run(j.Context, []*Job{j})) }

// Host is what a Collector needs from its Work.
type Host struct {
	Clock  *clock.Keeper
	Log    *slog.Logger
	Warned *logging.Once[Warning] // shared by the Works of a broker
	// Concurrency is WorkOptions.Concurrency, or 0 for WorkOne, whose only job runs at once.
	Concurrency int
	// NewContext returns a context with the values of the Work, which ends only by a call of end.
	NewContext func() (ctx context.Context, end EndFunc)
	// Watch calls end when ctx ends, until stop is called.
	Watch func(ctx context.Context, end EndFunc) (stop func())
}

// EndFunc receives the Err and the Cause of a context that has ended.
type EndFunc func(err, cause error)

// Delivery is the unacked delivery of a job.
type Delivery interface {
	// Check returns why the delivery can no longer be settled.
	Check() error
	// Settled reports whether user code has settled the delivery. It takes no lock.
	Settled() bool
	// Release requeues the message without a failure.
	Release(after time.Duration) error
	// Deadline returns the deadline that the pool has set for the job, which middleware may hide.
	Deadline() (time.Time, bool)
	// TTLLeft returns for how long the job may still be started. ok is false if it has no TTL.
	TTLLeft() (left time.Duration, ok bool)
	// Settings returns the present settings of the queue.
	Settings() model.QueueDef
	// GroupsBlocked reports whether the queue has messages that wait only for their message groups.
	GroupsBlocked() bool
	// RunsOn says which goroutine runs the call of the job, so that its stack can be logged if it is stuck.
	RunsOn(goroutine uint64)
}

// Job is one job on its way through a Collector. The exported fields are set before Join, and do not change.
type Job struct {
	Value    any             // for Handler.Run
	Context  context.Context // as the middleware has passed it on
	Delivery Delivery

	Queue, Group, ID string
	Tag              uint64
	Failures         int
	LastRetry        bool // it has failed before, and this is its last attempt

	succeeded atomic.Bool
	failure   atomic.Pointer[error]

	step *Step         // nil without a Stepper; fixed after Join, like done
	done chan struct{} // closed when result may be read

	// Guarded by Collector.mu.
	call   *call // nil before it has joined one
	index  int   // in call.jobs, until the call begins
	ended  bool  // its context or its delivery has ended
	result error
}

// Fail gives j an outcome of its own. The first failure counts.
func (j *Job) Fail(err error) { j.failure.CompareAndSwap(nil, &err) }

// Succeed gives j an outcome of its own. A failure takes precedence, because a needless retry is better than a lost job.
func (j *Job) Succeed() { j.succeeded.Store(true) }

// outcome returns the result of j after a call that has returned err.
func (j *Job) outcome(err error) error {
	if own := j.failure.Load(); own != nil {
		return *own
	}
	if j.succeeded.Load() {
		return nil
	}
	return err
}

// waitShare is the inverse of the share of its remaining time that a job may spend waiting for its call.
const waitShare = 10

// maxWait returns how long j may wait for its call. It runs user code. A deadline that has passed is ignored: either the context is about
// to end, or the deadline is by another clock than the broker's.
func (j *Job) maxWait(now time.Time) time.Duration {
	left := time.Duration(model.MaxAckDeadline)
	if at, ok := j.Delivery.Deadline(); ok && at.After(now) {
		left = min(left, at.Sub(now))
	}
	if at, ok := j.Context.Deadline(); ok && at.After(now) {
		left = min(left, at.Sub(now))
	}
	if ttl, ok := j.Delivery.TTLLeft(); ok { // its call must begin before it expires, even if the timer is late
		return min(left/waitShare, max(ttl/2, 0))
	}
	return left / waitShare
}
