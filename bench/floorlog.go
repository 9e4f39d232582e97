package bench

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/boursemq/bourse"
)

// FloorLog is the floor for programs that bring their own workloads. Unlike the floor of a Bench, it overwrites the beginning of its
// file when it reaches the end. Its methods may be called concurrently.
type FloorLog struct{ floor *floor }

// OpenFloorLog creates a floor with a preallocated file of size bytes in dir. For a body of payload bytes and for its ack, the floor
// writes as much as a broker does. That is measured on a temporary broker in dir.
func OpenFloorLog(dir string, size int64, payload int) (*FloorLog, error) {
	sizes, err := brokerSizes(filepath.Join(dir, "calibration"), payload)
	if err != nil {
		return nil, err
	}
	log, err := openLog(dir, "floor", size, completeFloor)
	if err != nil {
		return nil, err
	}
	return &FloorLog{&floor{log: log, sizes: sizes, wraps: true}}, nil
}

func brokerSizes(dir string, payload int) (sizes recordSizes, err error) {
	b := &Bench{cfg: Config{Payload: payload}.withDefaults(), ctx: context.Background()}
	b.message = bourse.Message{RoutingKey: wideName(0), Body: make([]byte, payload)}
	opts := bourse.Options{Dir: dir, Compression: bourse.CompressOff, Logger: slog.New(slog.DiscardHandler)}
	b.broker, err = bourse.NewBroker(b.ctx, opts)
	if err != nil {
		return sizes, err
	}
	err = b.broker.Declare(b.ctx, bourse.Queue{Name: wideName(0)})
	if err == nil {
		sizes, err = b.calibrate()
	}
	return sizes, errors.Join(err, b.broker.Close(), os.RemoveAll(dir))
}

// Close writes the remaining records and removes the file. All consumers must have stopped.
func (l *FloorLog) Close() error { return l.floor.log.close() }

// NewQueue returns a queue that shares the log with all others.
func (l *FloorLog) NewQueue() *FloorQueue { return &FloorQueue{floor: l.floor} }

// FloorQueue is a queue of a FloorLog. It keeps no backlog: a message that is published while it has no consumer is never delivered.
type FloorQueue struct {
	floor *floor
	to    atomic.Value // of chan delivery; nil: no consumer
}

// Publish appends a message. The channel receives the outcome after the fsync. The caller may reuse body at once.
func (q *FloorQueue) Publish(body []byte) <-chan error {
	to, _ := q.to.Load().(chan delivery)
	return q.floor.publish(to, body)
}

// Consume calls handle for each message on one goroutine, and acks it. A queue has at most one consumer. stop waits until all messages
// are handled, and must not be called concurrently with Publish.
func (q *FloorQueue) Consume(prefetch int, handle func(body []byte)) (stop func()) {
	to, stopped := make(chan delivery, prefetch), make(chan struct{})
	q.to.Store(to)
	go func() { // ends by stop, which waits for it
		defer close(stopped)
		for d := range to {
			handle(d.body)
			q.floor.ack(d.seq)
		}
	}()
	return func() {
		q.to.Store((chan delivery)(nil))
		q.floor.end(to)
		<-stopped
	}
}
