package offsite

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/guard"
)

const (
	// The timeout of a request is requestTimeout plus the time of its bytes at slowestRate. It grows with each attempt, up to maxStretch.
	requestTimeout = 10 * time.Second
	slowestRate    = 256 << 10 // bytes per second
	maxStretch     = 6
	// hedgeAfter takes the place of requestTimeout for the time after which a request is sent a second time. One stalled request would
	// otherwise use up all the time of a start or a Close.
	hedgeAfter = 3 * time.Second

	minBackoff = 25 * time.Millisecond
	maxBackoff = 2 * time.Second

	maxErrorBytes = 1 << 10
)

// client calls a Bucket, which is user code, and retries. It goes by the system clock, because no test clock moves a network.
type client struct {
	bucket Bucket
	log    *slog.Logger
	system *clock.Keeper
	// givesUp is asked after each failure, with the time since the first attempt of that request.
	givesUp func(err *requestError, after time.Duration) bool
}

func newClient(b Bucket, log *slog.Logger) client {
	return client{bucket: b, log: log, system: clock.New(nil, log)}.within(startRetryTime)
}

// within returns a client that retries each request for that long, unless it is forbidden.
func (c client) within(retryTime time.Duration) client {
	c.givesUp = func(err *requestError, after time.Duration) bool { return err.forbidden || after >= retryTime }
	return c
}

// limit returns a context that ends after d.
func (c client) limit(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := c.system.AfterFunc(d, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// timing says when an attempt is sent a second time, and when it is abandoned. With a zero hedge it is sent once.
type timing struct{ hedge, timeout time.Duration }

func timingOf(size int) timing {
	transfer := time.Duration(size/slowestRate) * time.Second
	return timing{hedge: hedgeAfter + transfer, timeout: requestTimeout + transfer}
}

// attempt calls f on a goroutine of its own, and abandons that when ctx ends or the timeout passes. After a hedge the first answer counts.
func attempt[T any](ctx context.Context, c client, t timing, f func(context.Context) (T, error)) (T, *requestError) {
	type result struct {
		value T
		err   *requestError
	}
	ctx, cancel := c.limit(ctx, t.timeout)
	defer cancel()
	done := make(chan result, 2)
	send := func() {
		r := result{err: &requestError{text: "the Bucket has ended its goroutine"}}
		defer func() { done <- r }()
		panicked := guard.Guard{Log: c.log}.Call("Offsite.Bucket", "", "", func() {
			value, err := f(ctx)
			r = result{value, requestErrorOf(err)}
		})
		if panicked != nil {
			r.err = requestErrorOf(panicked)
		}
	}
	start := func() { go send() } // It ends when the Bucket returns. Nothing waits for it, since the Bucket may ignore ctx.
	start()
	if t.hedge > 0 {
		defer c.system.AfterFunc(t.hedge, start)()
	}
	r, answered := chans.Await(ctx, done)
	if !answered || r.err != nil && ctx.Err() != nil {
		r.err = &requestError{text: fmt.Sprintf("no answer within %v", t.timeout.Round(time.Second))}
	}
	return r.value, r.err
}

// inParallel calls all functions at once, and returns the error of the first that has one.
func inParallel(calls ...func() error) error {
	errs := make([]error, len(calls))
	var all sync.WaitGroup
	for i, call := range calls {
		all.Go(func() { errs[i] = call() })
	}
	all.Wait()
	return cmp.Or(errs...)
}

func requestErrorOf(err error) *requestError {
	if err == nil {
		return nil
	}
	text := err.Error()
	text = strings.ToValidUTF8(text[:min(len(text), maxErrorBytes)], "")
	return &requestError{text: strings.Join(strings.Fields(text), " "), forbidden: errors.Is(err, fs.ErrPermission), cause: err}
}

// request repeats f until it succeeds, ctx ends or the client gives up. what names the request, and size is the bytes that it transfers.
// Two calls of f may run at once.
func request[T any](ctx context.Context, c client, what string, size int, f func(context.Context) (T, error)) (T, error) {
	return repeat(ctx, c, what, timingOf(size), f)
}

func repeat[T any](ctx context.Context, c client, what string, first timing, f func(context.Context) (T, error)) (none T, _ error) {
	began := c.system.Time()
	var last *requestError
	for n, backoff := 1, minBackoff; ctx.Err() == nil; n++ {
		t := first
		if n > 1 {
			t = timing{timeout: first.timeout * time.Duration(min(n, maxStretch))}
		}
		value, err := attempt(ctx, c, t, f)
		if err == nil {
			return value, nil
		}
		if ctx.Err() != nil {
			break
		}
		err.text = "cannot " + what + " in the bucket: " + err.text
		if c.givesUp(err, c.system.Time().Sub(began)) {
			return none, err
		}
		last = err
		c.sleep(ctx, backoff)
		backoff = min(2*backoff, maxBackoff)
	}
	if last != nil {
		return none, fmt.Errorf("%w; %s", ctx.Err(), last.text)
	}
	waited := c.system.Time().Sub(began).Round(time.Millisecond)
	return none, fmt.Errorf("%w; cannot %s in the bucket: no answer within %v", ctx.Err(), what, waited)
}

// sleep returns after d, or when ctx ends.
func (c client) sleep(ctx context.Context, d time.Duration) {
	due := make(chan struct{})
	stop := c.system.AfterFunc(d, func() { close(due) })
	defer stop()
	chans.Await(ctx, due)
}

// tryCreate reports whether it has created the object. If not, the object may still be this one, whose first answer was lost.
func (c client) tryCreate(ctx context.Context, name string, data []byte) (created bool, _ error) {
	return request(ctx, c, "create "+name, len(data), func(ctx context.Context) (bool, error) {
		err := c.bucket.Create(ctx, name, data)
		if errors.Is(err, fs.ErrExist) {
			return false, nil
		}
		return true, err
	})
}

// create returns errReplaced if another object has that name.
func (c client) create(ctx context.Context, name string, data []byte) error {
	ours, err := request(ctx, c, "create "+name, len(data), func(ctx context.Context) (bool, error) {
		err := c.bucket.Create(ctx, name, data)
		if !errors.Is(err, fs.ErrExist) {
			return true, err
		}
		found, err := c.bucket.Read(ctx, name)
		if err == nil && len(found) < len(data) && bytes.HasPrefix(data, found) { // No other writer's object is a part of this one.
			err = fmt.Errorf("it exists, but the store returns only %d of its %d bytes", len(found), len(data))
		}
		return bytes.Equal(found, data), err
	})
	if err == nil && !ours {
		return errReplaced
	}
	return err
}

// usualObjectBytes stands for the size of an object that is to be read.
const usualObjectBytes = 4 << 20

// read returns errMissing if there is no such object.
func (c client) read(ctx context.Context, name string) ([]byte, error) {
	t := timingOf(usualObjectBytes)
	t.hedge = hedgeAfter
	return c.readWith(ctx, name, t)
}

// readWith is read with another timing.
func (c client) readWith(ctx context.Context, name string, t timing) ([]byte, error) {
	data, err := repeat(ctx, c, "read "+name, t, func(ctx context.Context) (*[]byte, error) {
		data, err := c.bucket.Read(ctx, name)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, nil
		}
		return &data, err
	})
	if err != nil {
		return nil, err
	}
	if data == nil {
		return nil, fmt.Errorf("%w: %s", errMissing, name)
	}
	return *data, nil
}

// has reports whether an object exists. It does not depend on listings.
func (c client) has(ctx context.Context, name string) (bool, error) {
	_, err := c.read(ctx, name)
	if errors.Is(err, errMissing) {
		return false, nil
	}
	return err == nil, err
}

func (c client) delete(ctx context.Context, name string) error {
	_, err := request(ctx, c, "delete "+name, 0, func(ctx context.Context) (none struct{}, _ error) {
		if err := c.bucket.Delete(ctx, name); !errors.Is(err, fs.ErrNotExist) {
			return none, err
		}
		return none, nil
	})
	return err
}
