package bench

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// bareBytes is the size of the file. When the file is full, the log starts again at its beginning and overwrites old records.
const bareBytes = 256 << 20

// bareLog measures how fast a disk stores groups of records. A publisher learns only how many of its messages are stored, not
// the outcome of each one. A consumer takes all ready messages at once.
type bareLog struct {
	log   *groupLog[bareMessage]
	sizes recordSizes
}

type bareMessage struct {
	by   *barePublisher
	to   *bareQueue // nil: no consumer
	body []byte
}

func openBare(dir string, sizes recordSizes) (*bareLog, error) {
	log, err := openLog(dir, "bare", bareBytes, completeBare)
	return &bareLog{log, sizes}, err
}

// completeBare confirms and delivers messages. It handles consecutive messages of the same publisher and queue together.
func completeBare(ms []bareMessage, err error) {
	if err != nil {
		panic(err) // the bare log has no way to return an error to a publisher
	}
	for len(ms) > 0 {
		n := 1
		for n < len(ms) && ms[n].by == ms[0].by && ms[n].to == ms[0].to {
			n++
		}
		if q := ms[0].to; q != nil {
			q.add(ms[:n])
		}
		ms[0].by.confirmed.Add(uint64(n))
		wake(ms[0].by.signal)
		ms = ms[n:]
	}
}

func wake(signal chan struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}

// barePublisher is one goroutine that publishes.
type barePublisher struct {
	b         *bareLog
	sent      uint64 // owned by the publisher
	confirmed atomic.Uint64
	signal    chan struct{} // capacity 1: confirmed has grown
}

func (b *bareLog) publisher() *barePublisher {
	return &barePublisher{b: b, signal: make(chan struct{}, 1)}
}

func (p *barePublisher) publish(to *bareQueue, body []byte) {
	l := p.b.log
	l.mu.Lock()
	l.seq++
	l.appendLocked(p.b.sizes.publish, l.seq, body)
	l.open.waiters = append(l.open.waiters, bareMessage{p, to, body})
	l.mu.Unlock()
	l.work.Signal()
	p.sent++
}

// wait blocks until at most n messages are unconfirmed.
func (p *barePublisher) wait(n int) {
	for p.sent-p.confirmed.Load() > uint64(n) {
		<-p.signal
	}
}

// bareQueue is the queue of one consumer.
type bareQueue struct {
	b      *bareLog
	signal chan struct{} // capacity 1: ready has messages, or the queue is closed

	mu     sync.Mutex // guards the fields below
	ready  []bareMessage
	closed bool
}

func (b *bareLog) queue() *bareQueue { return &bareQueue{b: b, signal: make(chan struct{}, 1)} }

// receive returns a copy of the body for the consumer. The publisher must not change m.body before that.
func (m bareMessage) receive() []byte { return append([]byte(nil), m.body...) }

func (q *bareQueue) add(ms []bareMessage) {
	q.mu.Lock()
	q.ready = append(q.ready, ms...)
	q.mu.Unlock()
	wake(q.signal)
}

// consume starts a goroutine that calls handle with all ready messages at once, and then reuses their slice. stop closes the queue and
// waits until it is empty.
func (q *bareQueue) consume(handle func([]bareMessage)) (stop func()) {
	var consumer sync.WaitGroup
	consumer.Go(func() {
		var got []bareMessage
		for closed := false; !closed; {
			q.mu.Lock()
			got, q.ready = q.ready, got
			q.ready = q.ready[:0]
			closed = q.closed
			q.mu.Unlock()
			if len(got) > 0 {
				handle(got)
			} else if !closed {
				<-q.signal
			}
		}
	})
	return func() {
		q.mu.Lock()
		q.closed = true
		q.mu.Unlock()
		wake(q.signal)
		consumer.Wait()
	}
}

func (q *bareQueue) ack() {
	l := q.b.log
	l.mu.Lock()
	l.seq++
	l.appendLocked(q.b.sizes.ack, l.seq, nil)
	l.mu.Unlock()
	l.work.Signal()
}

// The functions below are the bare log's side of the scenarios.

func (b *Bench) barePublish(l limit) (int, []time.Duration, error) {
	p := b.bare.publisher()
	n := 0
	for ; !l.soon(n); n++ {
		p.publish(nil, b.body)
		p.wait(b.cfg.InFlight - 1)
	}
	p.wait(0)
	return n, nil, nil
}

func bareCycle(queues int) func(*Bench, limit) (int, []time.Duration, error) {
	return func(b *Bench, l limit) (int, []time.Duration, error) {
		return inParallel(queues, func(int) (int, error) {
			q, p, w := b.bare.queue(), b.bare.publisher(), newWindow(b.cfg.Ahead)
			received := 0
			stop := q.consume(func(got []bareMessage) {
				for _, m := range got {
					received += len(m.receive())
					q.ack()
					w.ack(1)
				}
			})
			n := 0
			for l := l.share(queues); !l.soon(n); n++ {
				p.publish(q, b.body)
				p.wait(b.cfg.InFlight - 1)
				w.publish(1)
			}
			p.wait(0)
			w.wait(0)
			stop()
			if received != n*b.cfg.Payload {
				return n, fmt.Errorf("the bare log delivered %d bytes of %d messages", received, n)
			}
			return n, nil
		})
	}
}

func (b *Bench) bareAlone(l limit) (int, []time.Duration, error) {
	p := b.bare.publisher()
	return oneByOne(l, func() error {
		p.publish(nil, b.body)
		p.wait(0)
		return nil
	})
}

func (b *Bench) barePaced(l limit) (int, []time.Duration, error) {
	q, p := b.bare.queue(), b.bare.publisher()
	var took []time.Duration
	stop := q.consume(func(got []bareMessage) {
		for _, m := range got {
			took = append(took, b.age(m.receive()))
			q.ack()
		}
	})
	n := b.paced(l, func(body []byte) error {
		p.publish(q, body)
		return nil
	})
	p.wait(0)
	stop()
	return n, took, nil
}
