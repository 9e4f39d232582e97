package outbound

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
)

// ErrGone means that a body was dropped and cannot be read again, usually because its message has been removed meanwhile. A server cannot
// complete what it has begun to send, and has to end the connection.
var ErrGone = errors.New("a large message cannot be read again for a slow client")

// Reload reads a body from the log again.
type Reload func() ([]byte, error)

// Body is a message body that is in memory only while its Budget has room for it. One goroutine at a time may read it, and any
// may release it.
type Body struct {
	budget *Budget
	size   int
	reload Reload
	kept   atomic.Pointer[Reservation]
}

// Keep returns a Body for data, which the caller must not refer to any more. It does not wait, so call it before releasing the reservation
// under which data was read.
func (b *Budget) Keep(data []byte, reload Reload) *Body {
	y := &Body{budget: b, size: len(data), reload: reload}
	y.kept.Store(b.keep(data))
	return y
}

func (b *Budget) keep(data []byte) *Reservation {
	bytes := int64(len(data))
	r := &Reservation{budget: b, bytes: bytes, lifetime: timeSlice(bytes), data: data}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.grantLocked(r)
	b.admitLocked() // The new reservation may be the next to expire.
	return r
}

// Len returns the size in bytes.
func (y *Body) Len() int { return y.size }

// ReadAt implements io.ReaderAt. If the body was dropped, it waits for room and reads it again. An error other than io.EOF matches ErrGone.
func (y *Body) ReadAt(p []byte, offset int64) (int, error) {
	if offset >= int64(y.size) {
		return 0, io.EOF
	}
	y.budget.mu.Lock()
	data := y.kept.Load().data
	y.budget.mu.Unlock()
	if data == nil {
		var err error
		data, err = y.readAgain()
		if err != nil {
			return 0, err
		}
	}
	n := copy(p, data[offset:])
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

func (y *Body) readAgain() ([]byte, error) {
	b := y.budget
	// Only a context can make reserve fail, and the wait always ends because reservations expire.
	room, _ := b.reserve(context.Background(), int64(y.size), reread)
	defer room.Release()
	data, err := y.reload()
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w: %w", ErrGone, err)
	case len(data) != y.size:
		return nil, fmt.Errorf("%w: it has %d bytes instead of %d", ErrGone, len(data), y.size)
	}
	y.kept.Store(b.keep(data))
	return data, nil
}

// Release frees the memory. It is idempotent, and y may be nil.
func (y *Body) Release() {
	if y != nil {
		y.kept.Load().Release()
	}
}
