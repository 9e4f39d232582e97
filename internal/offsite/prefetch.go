package offsite

import (
	"context"
	"io"
	"sync"
)

// A restore reads ahead, since it would otherwise take a round trip for each of thousands of small links. It reads few large objects at a
// time, which bounds its memory.
const (
	smallObjectBytes = 256 << 10
	smallWindow      = 32
	largeWindow      = 2
	// A download below this size is repeated like other small requests, since nobody may be serving meanwhile.
	smallDownloadBytes = 1 << 20
)

// prefetch reads a series of objects in order. As an io.Reader it yields their concatenation. The caller must close it.
type prefetch struct {
	client   client
	ctx      context.Context
	cancel   context.CancelFunc
	reads    sync.WaitGroup
	name     func(i uint64) string
	next     uint64 // the first object that has not been requested
	count    uint64
	window   int
	timing   timing
	queue    []chan fetched // the reads that are under way, in order
	progress *progress

	rest []byte // what Read has yet to return of the last object
	err  error  // why Read has returned io.EOF, which may be io.EOF
}

type fetched struct {
	data []byte
	err  error
}

// prefetch reads count objects, which together have at most that many bytes.
func (c client) prefetch(ctx context.Context, count, bytes uint64, name func(i uint64) string, progress *progress) *prefetch {
	ctx, cancel := context.WithCancel(ctx)
	p := &prefetch{client: c, ctx: ctx, cancel: cancel, name: name, count: count, window: largeWindow, timing: readTiming, progress: progress}
	if bytes >= smallDownloadBytes {
		p.timing = timingOf(usualObjectBytes)
	}
	return p
}

// object returns the next object, or io.EOF after the last.
func (p *prefetch) object() ([]byte, error) {
	for ; p.next < p.count && len(p.queue) < p.window; p.next++ {
		name, result := p.name(p.next), make(chan fetched, 1)
		p.queue = append(p.queue, result)
		p.reads.Go(func() { // close stops it and waits
			data, err := p.client.readWith(p.ctx, name, p.timing)
			result <- fetched{data, err}
		})
	}
	if len(p.queue) == 0 {
		return nil, io.EOF
	}
	f := <-p.queue[0]
	p.queue = p.queue[1:]
	p.window = largeWindow
	if len(f.data) < smallObjectBytes {
		p.window = smallWindow
	}
	p.progress.add(len(f.data))
	return f.data, f.err
}

func (p *prefetch) Read(b []byte) (int, error) {
	for len(p.rest) == 0 && p.err == nil {
		p.rest, p.err = p.object()
	}
	if p.err != nil {
		return 0, io.EOF
	}
	n := copy(b, p.rest)
	p.rest = p.rest[n:]
	return n, nil
}

func (p *prefetch) close() {
	p.cancel()
	p.reads.Wait()
}
