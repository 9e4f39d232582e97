package offsite

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/guard"
)

const (
	// The timeout of an attempt is requestTimeout plus the time of its bytes at slowestRate. It grows while the request has no answer, up
	// to maxStretch.
	requestTimeout = 10 * time.Second
	slowestRate    = 256 << 10 // bytes per second
	maxStretch     = 6
	// A request that an outage has swallowed is never answered, so a small one is sent again after each repeatEvery.
	repeatEvery = 2 * time.Second
	// Copies of a large request would starve each other. It is sent a second time after hedgeAfter plus the time of its bytes.
	hedgeAfter = 3 * time.Second

	minBackoff = 25 * time.Millisecond
	maxBackoff = 2 * time.Second
)

// timing says when a request is sent again, and when an attempt is abandoned.
type timing struct {
	timeout time.Duration
	again   time.Duration // an attempt without an answer gets another beside it after this time
	large   bool          // only the first attempt does
	// With slow, an attempt outlasts its timeout for as long as the store answers reads. It calls slow when it does.
	slow func()
	// overtaken, if not nil, gets the time of a request whose answer is not that of its first attempt.
	overtaken func(time.Duration)
}

func timingOf(size int) timing {
	transfer := time.Duration(size/slowestRate) * time.Second
	if transfer == 0 {
		return timing{timeout: requestTimeout, again: repeatEvery}
	}
	return timing{timeout: requestTimeout + transfer, again: hedgeAfter + transfer, large: true}
}

// schedule is the attempts of one request.
type schedule struct {
	timing
	began   time.Time
	failed  time.Time // the last failure, or began
	next    time.Time // when the next attempt is due; zero: after those that are running
	backoff time.Duration
	sent    int
	running []int // the numbers of the attempts without an answer, oldest first
}

// send records an attempt, and returns its timing.
func (s *schedule) send(now time.Time) timing {
	s.sent++
	s.running = append(s.running, s.sent)
	s.next = now.Add(s.again)
	t := s.timing
	switch {
	case s.slow != nil: // A store that is only slow gets ever fewer copies.
		s.next = now.Add(max(s.again, now.Sub(s.failed)-requestTimeout))
	case s.large && len(s.running) > 1:
		t.timeout -= s.again // It ends with the first attempt.
	default:
		t.timeout *= min(1+now.Sub(s.began)/s.timeout, maxStretch)
	}
	if s.large && s.sent > 1 {
		s.next = time.Time{}
	}
	return t
}

// fail records the failure of an attempt, and reports whether an earlier one may still succeed.
func (s *schedule) fail(number int, now time.Time) (earlierRuns bool) {
	i := slices.Index(s.running, number)
	s.running = slices.Delete(s.running, i, i+1)
	s.failed = now
	if len(s.running) == 0 {
		s.next = earliest(s.next, now.Add(s.backoff))
		s.backoff = min(2*s.backoff, maxBackoff)
	} else if !s.large {
		s.next = earliest(s.next, now.Add(s.again))
	}
	return i > 0
}

// request repeats f until it succeeds, ctx ends or the client gives up. what names the request, and size is the bytes that it transfers.
// Several calls of f may run at once, and the first that succeeds counts.
func request[T any](ctx context.Context, c client, what string, size int, f func(context.Context) (T, error)) (T, error) {
	return repeat(ctx, c, what, timingOf(size), f)
}

func repeat[T any](ctx context.Context, c client, what string, t timing, f func(context.Context) (T, error)) (none T, _ error) {
	type answer struct {
		number int
		value  T
		err    *requestError
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers, due := make(chan answer), make(chan struct{}, 1)
	began := c.system.Time()
	s := schedule{timing: t, began: began, failed: began, next: began, backoff: minBackoff}
	var last *requestError
	for ctx.Err() == nil {
		if now := c.system.Time(); !s.next.IsZero() && !s.next.After(now) {
			t := s.send(now)
			a := answer{number: s.sent}
			go func() { // It ends with ctx.
				a.value, a.err = attempt(ctx, c, t, f)
				select {
				case answers <- a:
				case <-ctx.Done():
				}
			}()
		}
		stop := func() bool { return false }
		if !s.next.IsZero() {
			stop = c.system.At(s.next, func() { chans.Notify(due) })
		}
		var a answer
		select {
		case a = <-answers:
		case <-due:
		case <-ctx.Done():
		}
		stop()
		if a.number != 0 && a.err == nil {
			if a.number > 1 && t.overtaken != nil {
				t.overtaken(c.system.Time().Sub(began))
			}
			return a.value, nil
		}
		if a.number == 0 || ctx.Err() != nil {
			continue
		}
		last = a.err
		last.text = "cannot " + what + " in the bucket: " + last.text
		now := c.system.Time()
		if earlierRuns := s.fail(a.number, now); (!earlierRuns || last.forbidden) && c.givesUp(last, now.Sub(began)) {
			return none, last
		}
	}
	if last != nil {
		return none, fmt.Errorf("%w; %s", ctx.Err(), last.text)
	}
	waited := c.system.Time().Sub(began).Round(time.Millisecond)
	return none, fmt.Errorf("%w; cannot %s in the bucket: no answer within %v", ctx.Err(), what, waited)
}

// attempt calls f on a goroutine of its own, and abandons that when ctx ends or the timeout passes.
func attempt[T any](ctx context.Context, c client, t timing, f func(context.Context) (T, error)) (T, *requestError) {
	type result struct {
		value T
		err   *requestError
	}
	began := c.system.Time()
	ctx, cancel := c.limitAttempt(ctx, t)
	defer cancel()
	done := make(chan result, 1)
	go func() { // It ends when the Bucket returns. Nothing waits for it, since the Bucket may ignore ctx.
		r := result{err: &requestError{text: "the Bucket has ended its goroutine"}}
		defer func() { done <- r }()
		panicked := guard.Guard{Log: c.log}.Call("Offsite.Bucket", "", "", func() {
			value, err := f(ctx)
			r = result{value, requestErrorOf(err)}
		})
		if panicked != nil {
			r.err = requestErrorOf(panicked)
		}
	}()
	r, answered := chans.Await(ctx, done)
	if !answered || r.err != nil && ctx.Err() != nil {
		r.err = &requestError{text: fmt.Sprintf("no answer within %v", c.system.Time().Sub(began).Round(time.Second))}
	}
	return r.value, r.err
}

// limitAttempt returns the context of an attempt. Only another request tells a slow answer from a store that is down.
func (c client) limitAttempt(ctx context.Context, t timing) (context.Context, context.CancelFunc) {
	if t.slow == nil {
		return c.limit(ctx, t.timeout)
	}
	ctx, cancel := context.WithCancel(ctx)
	go func() { // It ends with ctx.
		defer cancel()
		for round := 1; ; round++ {
			c.sleep(ctx, requestTimeout/2)
			limited, stop := c.limit(ctx, requestTimeout/2)
			_, err := c.within(requestTimeout).has(limited, probeName)
			stop()
			if err != nil {
				return
			}
			if round > 1 {
				t.slow()
			}
		}
	}()
	return ctx, cancel
}
