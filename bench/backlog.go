package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"time"

	"github.com/boursemq/bourse"
)

// Backlog is one round with a deep queue. It measures the throughput of filling the queue without a consumer, of draining it one message
// at a time, and of publishing and consuming while the backlog remains.
type Backlog struct {
	Fill, Drain Round // without a bare log
	Cycle       Round // W2/Next with the backlog; its Floor is the broker with an empty queue
}

// Backlog measures a backlog of n messages, first in the floor and then in the broker.
func (b *Bench) Backlog(n int) (d Backlog, err error) {
	b.floor.log.startOver()
	for _, step := range []struct {
		sample *Sample
		run    func(*Bench, limit) (int, []time.Duration, error)
	}{
		{&d.Cycle.Floor, (*Bench).cycleBeside},
		{&d.Fill.Floor, (*Bench).floorPublish},
		{&d.Drain.Floor, (*Bench).floorDrain},
		{&d.Fill.Broker, (*Bench).publishBatch},
		{&d.Drain.Broker, (*Bench).brokerDrain},
		{new(Sample), (*Bench).publishBatch},
		{&d.Cycle.Broker, (*Bench).cycleBeside},
	} {
		*step.sample, err = measure(func() (int, []time.Duration, error) { return step.run(b, limit{messages: n}) })
		if err != nil {
			return d, err
		}
	}
	for _, of := range []Round{d.Fill, d.Drain} {
		if of.Floor.Messages != d.Fill.Floor.Messages || of.Broker.Messages != d.Fill.Broker.Messages {
			return d, fmt.Errorf("%d and %d messages were published, but not all were delivered",
				d.Fill.Floor.Messages, d.Fill.Broker.Messages)
		}
	}
	return d, b.Reset()
}

// cycleBeside runs W2/Next on a queue that may hold a backlog. The consumer may then ack more messages than are published in the
// same time, so the result is the mean of both counts.
func (b *Bench) cycleBeside(limit) (int, []time.Duration, error) {
	var acked *window
	published, err := b.cycle(wideName(0), func(ctx context.Context, s *bourse.Subscription, w *window) error {
		acked = w
		return consumeNext(ctx, s, w)
	}, limit{until: time.Now().Add(b.cfg.Duration)})
	if err != nil {
		return 0, nil, err
	}
	return (published + int(acked.acked.Load())) / 2, nil, nil
}

// floorDrain delivers and acks the messages that floorPublish wrote since the last startOver. It returns when the acks are on disk.
func (b *Bench) floorDrain(l limit) (int, []time.Duration, error) {
	f := b.floor
	queue, failed := make(chan delivery, b.cfg.Prefetch), make(chan error, 1)
	go func() { // ends after the last message in the file
		defer close(queue)
		failed <- f.scan(l.messages, queue)
	}()
	n := 0
	for d := range queue {
		f.ack(d.seq)
		n++
	}
	if err := <-failed; err != nil {
		return n, nil, err
	}
	return n, nil, <-f.end(nil)
}

// scan reads the first n messages of the file, or all if there are fewer. It reads large pieces and sends each message with its
// own copy of the body.
func (f *floor) scan(n int, to chan<- delivery) error {
	size := f.sizes.publish
	piece := make([]byte, bufferAtOnce/size*size)
	before := uint64(0)
	for at := int64(0); ; at += int64(len(piece)) {
		k, err := f.log.file.ReadAt(piece, at)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		for r := piece[:k]; len(r) >= size; r = r[size:] {
			seq := binary.LittleEndian.Uint64(r[8:])
			if n == 0 || seq <= before {
				return nil
			}
			if binary.LittleEndian.Uint32(r) != crc32.Checksum(r[4:size], castagnoli) {
				return fmt.Errorf("message %d of the floor is corrupt", seq)
			}
			body := r[logHeader:]
			to <- delivery{seq: seq, body: append([]byte(nil), body[:binary.LittleEndian.Uint32(r[4:])]...)}
			before = seq
			n--
		}
		if k < len(piece) {
			return nil
		}
	}
}

// brokerDrain consumes and acks the messages of the first queue one by one.
func (b *Bench) brokerDrain(limit) (int, []time.Duration, error) {
	stats, err := b.broker.QueueStatsContext(b.ctx, wideName(0))
	if err != nil {
		return 0, nil, err
	}
	if stats.Ready == 0 {
		return 0, nil, errors.New("the queue is empty")
	}
	s, err := b.takeAndAck(stats.Ready)
	if err != nil {
		return 0, nil, err
	}
	return stats.Ready, nil, s.Close()
}

// takeAndAck consumes n messages of the first queue, and returns when their acks are on disk. The caller closes the subscription.
func (b *Bench) takeAndAck(n int) (*bourse.Subscription, error) {
	s, err := b.broker.Subscribe(b.ctx, wideName(0), bourse.SubscribeOptions{Prefetch: b.cfg.Prefetch})
	if err != nil {
		return nil, err
	}
	for i := range n {
		d, err := s.Next(b.ctx)
		switch {
		case err != nil:
		case i < n-1:
			err = d.Ack()
		default:
			err = d.AckSync(b.ctx)
		}
		if err != nil {
			return nil, errors.Join(err, s.Close())
		}
	}
	return s, nil
}

// Backlogs holds the rounds for one backlog size.
type Backlogs []Backlog

// ratio returns the median ratio of the rounds.
func (bs Backlogs) ratio(of func(Backlog) Round) float64 {
	return median(bs, func(d Backlog) float64 { return of(d).Ratio() })
}

// backlogRows are the rows of the backlog table, each with the lowest ratio that Check accepts.
var backlogRows = []struct {
	name  string
	of    func(Backlog) Round
	least float64
}{
	{"fill: PublishBatch, against the floor", func(d Backlog) Round { return d.Fill }, 0.5},
	{"drain: Next and Ack, against the floor", func(d Backlog) Round { return d.Drain }, 0.5},
	{"W2/Next with the backlog, against an empty queue", func(d Backlog) Round { return d.Cycle }, 0.8},
}

// Write prints the medians in Markdown.
func (bs Backlogs) Write(w io.Writer) {
	fmt.Fprint(w, "| with a deep queue | messages | baseline, msgs/s | bourse, msgs/s | ratio |\n|---|---:|---:|---:|---:|\n")
	for _, row := range backlogRows {
		of := func(f func(Round) float64) float64 {
			return median(bs, func(d Backlog) float64 { return f(row.of(d)) })
		}
		fmt.Fprintf(w, "| %s | %.0f | %.0f | %.0f | %.2f |\n", row.name, of(func(r Round) float64 { return float64(r.Broker.Messages) }),
			of(func(r Round) float64 { return r.Floor.Rate() }), of(func(r Round) float64 { return r.Broker.Rate() }), bs.ratio(row.of))
	}
}

// Check returns an error for each ratio that is below share times its bound.
func (bs Backlogs) Check(share float64) (err error) {
	for _, row := range backlogRows {
		if ratio, least := bs.ratio(row.of), share*row.least; ratio < least {
			err = errors.Join(err, fmt.Errorf("%s: %.2f, bound %.2f", row.name, ratio, least))
		}
	}
	return err
}
