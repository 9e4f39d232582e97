package collect

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/invariant"
)

// Collector gathers the jobs of all handlers and keys of one session of a Work. A job is in at most one call, and a call is first open,
// then due, then running. An open call has at least one job, so there are no more of them than the Work has handlers.
type Collector struct {
	host    Host     // fixed, like stepper
	stepper *Stepper // nil: calls and jobs go on by themselves

	mu       invariant.Mutex // guards below, and the calls and jobs; only the clock's locks are taken under it
	handlers int             // the goroutines of the Work that can bring a job
	waiting  int             // the jobs of the open calls
	open     map[key]*call
	opened   uint64 // counts calls
	retries  retries
	crowding crowding
	stopped  bool
}

// key says which jobs may share a call.
type key struct {
	level
	group string // with Handler.ByGroup
	alone *Job   // the job, if it shares its call with no other
}

// New returns a Collector for a Work that has no handlers yet.
func New(host Host) *Collector { return &Collector{host: host} }

// AddHandlers counts n more goroutines that bring jobs. It must be called before they start.
func (c *Collector) AddHandlers(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.handlers += n
}

// Stop starts the open calls, and makes later jobs wait no more.
func (c *Collector) Stop() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stopped = true
	c.startAllLocked()
}

// Join adds j to a call of h, and returns the outcome of j when that call has returned. If j ends before the call begins, Join returns an
// error at once.
func (c *Collector) Join(h *Handler, j *Job) error {
	now := c.host.Clock.Time()
	at := level{handler: h, queue: j.Queue, failures: j.Failures}
	if c.postpone(at, j, now) {
		return errPostponed
	}
	maxWait := j.maxWait(now)
	j.done = make(chan struct{})
	defer c.host.Watch(j.Context, func(err, cause error) { c.end(j, err, cause) })()
	opened, err := c.add(at, j, now, maxWait)
	if err != nil {
		return err
	}
	if opened != nil {
		c.lowerSize(opened, c.capacity(h, j))
	}
	if j.step != nil {
		defer j.step.park(j, maxWait)()
	}
	<-j.done
	return j.result
}

// add puts j into its call, and returns the call if it is new. The error says that j has ended.
func (c *Collector) add(at level, j *Job, now time.Time, maxWait time.Duration) (opened *call, _ error) {
	h, k := at.handler, key{level: at}
	if h.ByGroup {
		k.group = j.Group
	}
	if j.LastRetry {
		k.alone = j
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if j.ended {
		return nil, j.result
	}
	to := c.open[k]
	if to == nil {
		to = c.openLocked(k, now)
		opened = to
	}
	j.call = to
	j.index = len(to.jobs)
	to.jobs = append(to.jobs, j)
	c.waiting++
	switch wait := min(to.wait, maxWait); {
	case c.stopped || c.waiting >= c.handlers:
		c.startAllLocked()
	case len(to.jobs) >= to.size || wait <= 0:
		c.startLocked(to)
	case c.stepper == nil && (opened != nil || now.Add(wait).Before(to.startAt)):
		c.setTimerLocked(to, now.Add(wait))
	}
	return opened, nil
}

func (c *Collector) openLocked(k key, now time.Time) *call {
	c.opened++
	h := k.handler
	to := &call{key: k, number: c.opened, size: h.Size, wait: h.Wait}
	if k.alone != nil {
		to.size = 1
	} else if k.failures > 0 {
		to.size = c.retries.size(k.level, c.handlers, now)
		to.wait = h.Wait / time.Duration(h.Size) * time.Duration(to.size) // these jobs have waited before
	}
	if c.open == nil {
		c.open = map[key]*call{}
	}
	c.open[k] = to
	return to
}

// lowerSize makes an open call start at n jobs, if that is less than its size.
func (c *Collector) lowerSize(to *call, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	to.size = min(to.size, n)
	if c.open[to.key] == to && len(to.jobs) >= to.size {
		c.startLocked(to)
	}
}

func (c *Collector) setTimerLocked(to *call, at time.Time) {
	to.stopTimer()
	to.startAt = at
	to.stop = c.host.Clock.At(at, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.open[to.key] == to {
			to.starved = true
			c.crowding.forget()
			c.startLocked(to)
		}
	})
}

// startAllLocked starts the open calls, oldest first. If it started only one, the other handlers would idle although no job can join them.
func (c *Collector) startAllLocked() {
	all := make([]*call, 0, len(c.open))
	for _, to := range c.open {
		all = append(all, to)
	}
	slices.SortFunc(all, olderFirst)
	for _, to := range all {
		to.crowded = len(all) > 1 && !c.stopped && c.crowding.note(to)
		c.startLocked(to)
	}
}

// startLocked makes an open call due.
func (c *Collector) startLocked(to *call) {
	c.closeLocked(to)
	if c.stepper != nil {
		c.stepper.due = append(c.stepper.due, to)
		return
	}
	go c.run(to) // ends with the user's function, and the jobs of the call wait for it
}

func (c *Collector) closeLocked(to *call) {
	to.stopTimer()
	delete(c.open, to.key)
	c.waiting -= len(to.jobs)
}

// end is called when the context or the delivery of j has ended. A running call ends with the first deadline of an unsettled job, since
// that job is about to be redelivered, and otherwise with its last job.
func (c *Collector) end(j *Job, err, cause error) {
	c.mu.Lock()
	var endCall EndFunc
	if to := j.call; !c.leaveLocked(j, err) && !j.ended {
		j.ended = true
		to.live--
		if to.live == 0 || errors.Is(err, context.DeadlineExceeded) && !j.Delivery.Settled() {
			endCall = to.end
		}
	}
	c.mu.Unlock()
	if endCall != nil {
		endCall(err, cause)
	}
}

// leaveLocked gives j the result err and takes it out of its call. It returns false if j has ended before, or its call has begun.
func (c *Collector) leaveLocked(j *Job, err error) bool {
	from := j.call
	if j.ended || from != nil && from.end != nil {
		return false
	}
	j.ended = true
	j.result = err
	if from == nil {
		return true
	}
	last := len(from.jobs) - 1
	from.jobs[j.index] = from.jobs[last]
	from.jobs[j.index].index = j.index
	from.jobs[last] = nil
	from.jobs = from.jobs[:last]
	if c.open[from.key] == from {
		c.waiting--
		if last == 0 {
			c.closeLocked(from)
		}
	}
	c.wakeLocked(j)
	return true
}

// wakeLocked lets Join return the result of j.
func (c *Collector) wakeLocked(j *Job) {
	if c.stepper != nil {
		c.stepper.woken = append(c.stepper.woken, j)
		return
	}
	close(j.done)
}
