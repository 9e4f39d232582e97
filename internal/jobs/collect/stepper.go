package collect

import (
	"context"
	"errors"
	"sync"
	"time"
)

// Stepper gathers the jobs of several calls of WorkOne as a Work would, but lets only one goroutine run at a time, so that a test is
// deterministic. It has no Wait: its driver says when no more jobs are ready. The methods are for the driver's goroutine.
type Stepper struct {
	c           Collector
	concurrency int // fixed

	// Guarded by c.mu.
	changed sync.Cond // a Step has ended, or its job has begun to wait
	active  int       // the steps that have not ended
	due     []*call
	woken   []*Job // they have their result, and wait for their turn
}

// Step is one call of WorkOne. Collector.mu guards the fields after s.
type Step struct {
	s       *Stepper
	waiting int // calls of Join, of which a middleware can make several
	ended   bool
}

// NewStepper returns a Stepper that stands for a Work with that WorkOptions.Concurrency.
func NewStepper(concurrency int) *Stepper {
	s := &Stepper{concurrency: max(concurrency, 1)}
	s.changed.L = &s.c.mu
	s.c.stepper = s
	s.c.handlers = s.concurrency
	return s
}

// Go runs work on a new goroutine, until it has ended or its job waits for a call. It reports whether work has ended.
func (s *Stepper) Go(work func(*Step)) (ended bool) {
	step := &Step{s: s}
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	s.active++
	go func() { // ends with work, and the driver goes on until Idle
		defer func() {
			s.c.mu.Lock()
			defer s.c.mu.Unlock()
			step.ended = true
			s.active--
			s.changed.Broadcast()
		}()
		work(step)
	}()
	step.awaitLocked()
	return step.ended
}

func (step *Step) awaitLocked() {
	for !step.ended && step.waiting <= 0 {
		step.s.changed.Wait()
	}
}

// Flush makes the open calls due.
func (s *Stepper) Flush() {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	for _, to := range s.c.open {
		to.starved = true
	}
	s.c.startAllLocked()
}

// RunDue runs the calls that are due. After each one it lets the jobs return, in their order.
func (s *Stepper) RunDue() {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	for len(s.woken)+len(s.due) > 0 {
		if len(s.woken) > 0 {
			j := s.woken[0]
			s.woken = s.woken[1:]
			j.step.waiting--
			close(j.done)
			j.step.awaitLocked()
			continue
		}
		to := s.due[0]
		s.due = s.due[1:]
		s.c.mu.Unlock()
		var running sync.WaitGroup
		running.Go(func() { s.c.run(to) }) // not on this goroutine, which runtime.Goexit would end
		running.Wait()
		s.c.mu.Lock()
	}
}

// Idle reports whether all steps have ended.
func (s *Stepper) Idle() bool {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	return s.active == 0
}

// Join is Collector.Join for the job of a step. host is the Collector of its WorkOne.
func (step *Step) Join(host *Collector, h *Handler, j *Job) error {
	c := &step.s.c
	c.mu.Lock()
	if c.host.Clock == nil {
		c.host = host.host
		c.host.Concurrency = step.s.concurrency
	}
	ended := step.ended
	c.mu.Unlock()
	if ended { // a middleware has left this goroutine behind, and nobody would run its call
		return context.Canceled
	}
	j.step = step
	return c.Join(h, j)
}

var errOvertaken = errors.New("requeued, since another handler advanced the clock while this job waited for its call")

// park tells the driver that j waits. Another handler may advance the clock meanwhile. A Work would then start the call of j, which here
// cannot run beside that handler. So j is requeued before it can time out. The caller must call stop when j has its result.
func (step *Step) park(j *Job, maxWait time.Duration) (stop func() bool) {
	c := &step.s.c
	stop = c.host.Clock.AfterFunc(max(maxWait, 1), func() {
		c.mu.Lock()
		left := !j.Delivery.Settled() && c.leaveLocked(j, errOvertaken)
		c.mu.Unlock()
		if left {
			_ = j.Delivery.Release(0) // after an error the delivery has ended
		}
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	step.waiting++
	step.s.changed.Broadcast()
	return stop
}
