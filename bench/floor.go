package bench

import (
	"errors"
	"fmt"
	"time"
)

const (
	floorPerSecond = 2 << 30 // file size for each second of a run; the run ends early if the file is full
	floorMaxBytes  = 4 << 30 // maximum file size, except for a larger backlog
)

// errFull ends a run when the file of the floor is full.
var errFull = errors.New("the floor's file is full")

// floor is a log that gives each message a confirm, a consumer and an ack.
type floor struct {
	log   *groupLog[floorMessage]
	sizes recordSizes
	wraps bool // the file is never full: old records are overwritten
}

// floorMessage is a message in a batch that is not on disk yet.
type floorMessage struct {
	done    chan error    // capacity 1: the outcome
	to      chan delivery // nil: no consumer
	message delivery
	last    bool // no message: close the channel to
}

// delivery is a message as the consumer receives it.
type delivery struct {
	seq  uint64
	body []byte // the consumer's own
}

// logBytes returns how many bytes of log a run may need. It is the size of the floor's file and the broker's Preallocate.
func (c Config) logBytes(sizes recordSizes) int64 {
	if c.Messages > 0 {
		return int64(c.Messages)*int64(sizes.publish+sizes.ack) + bufferAtOnce
	}
	return min(int64(c.Duration.Seconds()*floorPerSecond), floorMaxBytes)
}

// openFloor creates a floor with a file of cfg.logBytes.
func openFloor(cfg Config, sizes recordSizes) (*floor, error) {
	log, err := openLog(cfg.Dir, "floor", cfg.logBytes(sizes), completeFloor)
	return &floor{log: log, sizes: sizes}, err
}

// completeFloor sends the outcome of each publish, and delivers the message if it is stored.
func completeFloor(ms []floorMessage, err error) {
	for _, m := range ms {
		m.done <- err
		switch {
		case m.last:
			close(m.to)
		case m.to != nil && err == nil:
			m.to <- m.message // blocks while Prefetch messages wait in the channel
		}
	}
}

// publish appends a message. It returns nil if the file is full. The caller may reuse body at once.
func (f *floor) publish(to chan delivery, body []byte) chan error {
	m := floorMessage{done: make(chan error, 1), to: to}
	reserve := f.sizes.publish
	if to != nil {
		m.message.body = append([]byte(nil), body...)
		reserve += f.sizes.ack
	}
	l := f.log
	l.mu.Lock()
	if !f.wraps && !l.reserveLocked(reserve) {
		l.mu.Unlock()
		return nil
	}
	l.seq++
	m.message.seq = l.seq
	l.appendLocked(f.sizes.publish, l.seq, body)
	l.open.waiters = append(l.open.waiters, m)
	l.mu.Unlock()
	l.work.Signal()
	return m.done
}

// ack appends an ack for the message with this sequence number. The next publish syncs it.
func (f *floor) ack(seq uint64) {
	l := f.log
	l.mu.Lock()
	l.appendLocked(f.sizes.ack, seq, nil)
	l.mu.Unlock()
	l.work.Signal()
}

// end closes the channel to, unless it is nil, after all messages published to it are delivered. The result receives once all earlier
// records are on disk.
func (f *floor) end(to chan delivery) <-chan error {
	done, l := make(chan error, 1), f.log
	l.mu.Lock()
	l.appendLocked(logHeader, 0, nil)
	l.open.waiters = append(l.open.waiters, floorMessage{done: done, to: to, last: to != nil})
	l.mu.Unlock()
	l.work.Signal()
	return done
}

// outcomes is a ring of the pending publishes of one goroutine.
type outcomes struct {
	all  []chan error // a ring
	next int
}

func newOutcomes(n int) *outcomes { return &outcomes{all: make([]chan error, n)} }

// add stores done and waits for the oldest outcome, whose place the next one takes.
func (o *outcomes) add(done chan error) error {
	o.all[o.next] = done
	o.next++
	if o.next == len(o.all) {
		o.next = 0
	}
	oldest := o.all[o.next]
	if oldest == nil {
		return nil
	}
	o.all[o.next] = nil
	return <-oldest
}

func (o *outcomes) wait() error {
	for _, done := range o.all {
		if done != nil {
			if err := <-done; err != nil {
				return err
			}
		}
	}
	return nil
}

// The functions below are the floor's side of the scenarios.

func (b *Bench) floorPublish(l limit) (int, []time.Duration, error) {
	n, err := b.publishToFloor(nil, l)
	return n, nil, err
}

// publishToFloor publishes until the limit l is reached or the file is full. Then it waits for all outcomes.
func (b *Bench) publishToFloor(to chan delivery, l limit) (int, error) {
	waiting := newOutcomes(b.cfg.InFlight)
	n := 0
	for ; !l.soon(n); n++ {
		done := b.floor.publish(to, b.body)
		if done == nil {
			break
		}
		if err := waiting.add(done); err != nil {
			return n, err
		}
	}
	return n, waiting.wait()
}

func floorCycle(queues int) func(*Bench, limit) (int, []time.Duration, error) {
	return func(b *Bench, l limit) (int, []time.Duration, error) {
		return inParallel(queues, func(int) (int, error) {
			queue := make(chan delivery, b.cfg.Prefetch)
			received := make(chan int, 1)
			go func() { // ends with queue, below
				size := 0
				for d := range queue {
					size += len(d.body)
					b.floor.ack(d.seq)
				}
				received <- size
			}()
			n, err := b.publishToFloor(queue, l.share(queues))
			b.floor.end(queue)
			if size := <-received; err == nil && size != n*b.cfg.Payload {
				err = fmt.Errorf("the floor delivered %d bytes of %d messages", size, n)
			}
			return n, err
		})
	}
}

func (b *Bench) floorAlone(l limit) (int, []time.Duration, error) {
	return oneByOne(l, func() error {
		if done := b.floor.publish(nil, b.body); done != nil {
			return <-done
		}
		return errFull
	})
}

func (b *Bench) floorPaced(l limit) (int, []time.Duration, error) {
	queue := make(chan delivery, b.cfg.Prefetch)
	received := make(chan []time.Duration, 1)
	go func() { // ends with queue, below
		var took []time.Duration
		for d := range queue {
			took = append(took, b.age(d.body))
			b.floor.ack(d.seq)
		}
		received <- took
	}()
	waiting := newOutcomes(b.cfg.InFlight)
	var err error
	n := b.paced(l, func(body []byte) error {
		done := b.floor.publish(queue, body)
		if done == nil {
			return errFull
		}
		err = waiting.add(done)
		return err
	})
	if err == nil {
		err = waiting.wait()
	}
	b.floor.end(queue)
	return n, <-received, err
}
