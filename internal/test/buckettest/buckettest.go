// Package buckettest simulates object storage for the tests of continuous backup. Requests can fail, hang, take time, be repeated, lose
// their answers, or take effect after their caller has given up. The store remembers each change, so that a test can look at it as it was.
//
// The package imports nothing of bourse, so any package can use it. In a synctest bubble all its delays are virtual.
package buckettest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"
)

// ErrUnavailable is the error of a request with a fault.
var ErrUnavailable = errors.New("503 service unavailable")

// ErrDenied is the error of a request that is Denied.
var ErrDenied = fmt.Errorf("403 access denied: %w", fs.ErrPermission)

// Op is a method of a bucket.
type Op string

const (
	Create Op = "create"
	Read   Op = "read"
	List   Op = "list" // one page
	Delete Op = "delete"
)

// Request is one request to a bucket.
type Request struct {
	Op    Op
	Name  string // for List the prefix
	Bytes int    // of the data of Create
}

// Is reports whether r is a request of that kind for a name with that prefix.
func (r Request) Is(op Op, prefix string) bool {
	return r.Op == op && strings.HasPrefix(r.Name, prefix)
}

// Fault is what goes wrong with a request.
type Fault int

const (
	None       Fault = iota
	Fails            // it has no effect, and returns ErrUnavailable
	Hangs            // it has no effect, and returns when its context ends
	AnswerLost       // it takes effect, and returns ErrUnavailable
	Repeated         // it takes effect twice, and returns the second answer, as with a client library that retries
	Late             // it returns ErrUnavailable at once, and takes effect after its time
	Overwrites       // Create ignores its condition
	Denied           // it has no effect, and returns ErrDenied
	Halved           // Read and List return the first half of their answer, and no error; otherwise as AnswerLost
	Emptied          // the same with nothing of the answer
)

// Fate is what happens to a request.
type Fate struct {
	Fault Fault
	// Takes is the time until the answer. The request takes effect halfway, even if its context has ended by then.
	Takes time.Duration
}

// Rule decides the fate of each request. It may be called concurrently. It may also block or panic, as a faulty Bucket does.
type Rule func(Request) Fate

// Always returns the Rule that gives every request the same fate.
func Always(f Fate) Rule { return func(Request) Fate { return f } }

// Bucket is one client of a store. It implements bourse.Bucket.
type Bucket struct {
	*Store

	mu       sync.Mutex // guards the fields below
	rule     Rule
	requests []Request
}

// New returns a client of a new, empty store.
func New() *Bucket { return newStore().Connect() }

// SetRule applies rule to all later requests of this client. With nil they succeed at once.
func (b *Bucket) SetRule(rule Rule) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.rule = rule
}

// TakeRequests returns the requests of this client since the last call.
func (b *Bucket) TakeRequests() []Request {
	b.mu.Lock()
	defer b.mu.Unlock()
	taken := b.requests
	b.requests = nil
	return taken
}

// Create implements bourse.Bucket.
func (b *Bucket) Create(ctx context.Context, name string, data []byte) error {
	own := append([]byte{}, data...)
	fate := b.fateOf(Request{Op: Create, Name: name, Bytes: len(data)})
	return fate.run(ctx, func() error { return b.create(b, name, own, fate.Fault == Overwrites) })
}

// Read implements bourse.Bucket.
func (b *Bucket) Read(ctx context.Context, name string) ([]byte, error) {
	var data []byte
	fate := b.fateOf(Request{Op: Read, Name: name})
	err := fate.run(ctx, func() error {
		data = b.Object(name)
		if data == nil {
			return fmt.Errorf("%s: %w", name, fs.ErrNotExist)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return bytes.Clone(data[:fate.kept(len(data))]), nil
}

// Delete implements bourse.Bucket. As in S3, it is no error if the object does not exist.
func (b *Bucket) Delete(ctx context.Context, name string) error {
	return b.fateOf(Request{Op: Delete, Name: name}).run(ctx, func() error {
		b.Remove(name)
		return nil
	})
}

// pageNames is the length of a page of List. It is small, so that objects come and go between the pages.
const pageNames = 50

// List implements bourse.Bucket.
func (b *Bucket) List(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for after := ""; ; {
			page, err := b.page(ctx, prefix, after)
			if err != nil {
				yield("", err)
				return
			}
			for _, name := range page {
				if !yield(name, nil) {
					return
				}
			}
			if len(page) < pageNames {
				return
			}
			after = page[pageNames-1]
		}
	}
}

func (b *Bucket) page(ctx context.Context, prefix, after string) ([]string, error) {
	var names []string
	fate := b.fateOf(Request{Op: List, Name: prefix})
	err := fate.run(ctx, func() error {
		names = slices.DeleteFunc(b.Names(prefix), func(name string) bool { return name <= after })
		return nil
	})
	if err != nil {
		return nil, err
	}
	return names[:fate.kept(min(len(names), pageNames))], nil
}

func (b *Bucket) fateOf(r Request) Fate {
	b.mu.Lock()
	b.requests = append(b.requests, r)
	rule := b.rule
	b.mu.Unlock()
	if rule == nil {
		return Fate{}
	}
	fate := rule(r)
	if (fate.Fault == Halved || fate.Fault == Emptied) && (r.Op == Create || r.Op == Delete) {
		fate.Fault = AnswerLost
	}
	return fate
}

// kept returns how much arrives of an answer of that length.
func (f Fate) kept(length int) int {
	if f.Fault == Emptied {
		return 0
	}
	if f.Fault == Halved {
		return length / 2
	}
	return length
}

// run calls effect as the fate says. After an error, effect may still be called later.
func (f Fate) run(ctx context.Context, effect func() error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	switch f.Fault {
	case Hangs:
		<-ctx.Done()
		return ctx.Err()
	case Late:
		time.AfterFunc(max(f.Takes, time.Nanosecond), func() { _ = effect() })
		return ErrUnavailable
	case Fails:
		return errors.Join(pass(ctx, f.Takes), ErrUnavailable)
	case Denied:
		return errors.Join(pass(ctx, f.Takes), ErrDenied)
	case None, AnswerLost, Repeated, Overwrites, Halved, Emptied:
	}
	arrival := time.Now().Add(f.Takes / 2)
	if err := pass(ctx, f.Takes/2); err != nil {
		time.AfterFunc(max(time.Until(arrival), time.Nanosecond), func() { _ = effect() })
		return err
	}
	answer := effect()
	if f.Fault == Repeated {
		answer = effect()
	}
	if err := pass(ctx, f.Takes/2); err != nil {
		return err
	}
	if f.Fault == AnswerLost {
		return ErrUnavailable
	}
	return answer
}

// pass waits for d, or for the end of ctx.
func pass(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return nil
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
