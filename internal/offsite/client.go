package offsite

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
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

// attempt calls f on a goroutine of its own, and abandons that when ctx ends or the timeout passes.
func attempt[T any](ctx context.Context, c client, timeout time.Duration, f func(context.Context) (T, error)) (T, *requestError) {
	type result struct {
		value T
		err   *requestError
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := c.system.AfterFunc(timeout, cancel)
	defer stop()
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
		r.err = &requestError{text: fmt.Sprintf("no answer within %v", timeout.Round(time.Second))}
	}
	return r.value, r.err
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
func request[T any](ctx context.Context, c client, what string, size int, f func(context.Context) (T, error)) (none T, _ error) {
	began := c.system.Time()
	timeout := requestTimeout + time.Duration(size/slowestRate)*time.Second
	var last *requestError
	for n, backoff := 1, minBackoff; ctx.Err() == nil; n++ {
		value, err := attempt(ctx, c, timeout*time.Duration(min(n, maxStretch)), f)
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
	return none, fmt.Errorf("%s in the bucket: %w", what, ctx.Err())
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
	data, err := request(ctx, c, "read "+name, usualObjectBytes, func(ctx context.Context) (*[]byte, error) {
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

// nameRange has the names after one and before another.
type nameRange struct{ after, before string }

var everyName = nameRange{before: "\xff"}

// list returns the first names with that prefix and in that range, up to most of them.
func (c client) list(ctx context.Context, prefix string, most int, in nameRange) ([]string, error) {
	return request(ctx, c, "list "+prefix, 0, func(ctx context.Context) (names []string, _ error) {
		for name, err := range c.bucket.List(ctx, prefix) {
			if err != nil {
				return nil, err
			}
			if in.after < name && name < in.before {
				names = append(names, name)
			}
			if len(names) == most || name >= in.before {
				break
			}
		}
		return names, nil
	})
}

// wholeListingBytes stands for the size of a listing of all objects, of which a busy broker writes almost a million in a day.
const wholeListingBytes = 256 << 20

// folders returns the distinct names between prefix and the next slash.
func (c client) folders(ctx context.Context, prefix string) ([]string, error) {
	return request(ctx, c, "list "+prefix, wholeListingBytes, func(ctx context.Context) (names []string, _ error) {
		for object, err := range c.bucket.List(ctx, prefix) {
			if err != nil {
				return nil, err
			}
			name, _, isBelow := strings.Cut(strings.TrimPrefix(object, prefix), "/")
			if isBelow && !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
		return names, nil
	})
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
