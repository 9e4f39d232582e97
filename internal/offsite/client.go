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
)

const maxErrorBytes = 1 << 10

// client calls a Bucket, which is user code, and retries. It goes by the system clock, because no test clock moves a network.
type client struct {
	bucket Bucket
	log    *slog.Logger
	system *clock.Keeper
	// givesUp is asked after each failure, with the time since the first attempt of that request.
	givesUp func(err *requestError, after time.Duration) bool
	patient bool // see patiently
}

func newClient(b Bucket, log *slog.Logger) client {
	return client{bucket: b, log: log, system: clock.New(nil, log)}.within(startRetryTime)
}

// within returns a client that retries each request for that long, unless it is forbidden.
func (c client) within(retryTime time.Duration) client {
	c.givesUp = func(err *requestError, after time.Duration) bool { return err.forbidden || after >= retryTime }
	return c
}

// patiently returns a client that waits for a listing for as long as the store answers other requests. With versioning a store scans the
// delete markers between the names, which can take minutes.
func (c client) patiently() client {
	c.patient = true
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

// readTiming is that of an object which is probably small or missing, and may be large.
var readTiming = timing{timeout: timingOf(usualObjectBytes).timeout, again: repeatEvery}

// read returns errMissing if there is no such object.
func (c client) read(ctx context.Context, name string) ([]byte, error) {
	return c.readWith(ctx, name, readTiming)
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
