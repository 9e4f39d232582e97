package bench

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/boursemq/bourse"
)

// Config holds the sizes and limits of a benchmark. A zero field means its default.
type Config struct {
	Dir      string        // directory for all files; must exist
	Payload  int           // body size in bytes; default 1,024
	InFlight int           // maximum unconfirmed publishes per publisher; default 1,000
	Prefetch int           // per consumer; default 1,000
	Batch    int           // messages per PublishBatch in W6; default 256
	Ahead    int           // maximum messages per queue that are published and not acked; default 10,000
	Rate     int           // messages per second in W5; default 1,000
	Duration time.Duration // of one run of one side; default 2 seconds
	Messages int           // messages per run of one side; overrides Duration
}

func (c Config) withDefaults() Config {
	c.Payload = cmp.Or(c.Payload, 1024)
	c.InFlight = cmp.Or(c.InFlight, 1000)
	c.Prefetch = cmp.Or(c.Prefetch, 1000)
	c.Batch = cmp.Or(c.Batch, 256)
	c.Ahead = cmp.Or(c.Ahead, 10_000)
	c.Rate = cmp.Or(c.Rate, 1000)
	c.Duration = cmp.Or(c.Duration, 2*time.Second)
	return c
}

// String returns a one-line summary for a table heading.
func (c Config) String() string {
	return fmt.Sprintf("bodies of %d bytes, durable (fsynced before the confirm) except in W6, prefetch %d, %d in flight per publisher, "+
		"batches of %d, at most %d published and not acked per queue", c.Payload, c.Prefetch, c.InFlight, c.Batch, c.Ahead)
}

// wideQueues is the number of queues of W3 and W6, each with a publisher and a consumer.
const wideQueues = 8

// Scenario is a benchmark workload.
type Scenario struct {
	Name    string // W1 to W6, and the API used
	Title   string
	Latency bool // measures latency, not throughput
	Memory  bool // neither the broker nor the floor uses a log
	// These functions return the number of messages and, if Latency is set, the time of each.
	floor, bare, broker func(*Bench, limit) (int, []time.Duration, error)
}

// Side is one of the three systems that are compared: the floor, the bare log or the broker.
type Side int

const (
	Floor Side = iota
	Bare
	Broker
)

func (s Side) String() string { return [...]string{"floor", "bare log", "bourse"}[s] }

// Scenarios returns all scenarios in the order of the tables.
func Scenarios() []Scenario {
	return []Scenario{
		{"W1/PublishAsync", "publish and confirm, 1 goroutine", false, false,
			(*Bench).floorPublish, (*Bench).barePublish, (*Bench).publishAsync},
		{"W1/PublishBatch", "the same in batches", false, false,
			(*Bench).floorPublish, (*Bench).barePublish, (*Bench).publishBatch},
		{"W1/Publish", "the same, one goroutine for each in flight", false, false,
			(*Bench).floorPublish, (*Bench).barePublish, (*Bench).publishSync},
		{"W2/Next", "publish, consume and ack, 1 queue", false, false,
			floorCycle(1), bareCycle(1), brokerCycle(1, consumeNext)},
		{"W2/NextBatch", "the same, NextBatch and AckUpTo", false, false,
			floorCycle(1), bareCycle(1), brokerCycle(1, consumeBatch)},
		{"W3/Next", "publish, consume and ack, 8 queues", false, false,
			floorCycle(wideQueues), bareCycle(wideQueues), brokerCycle(wideQueues, consumeNext)},
		{"W3/NextBatch", "the same, NextBatch and AckUpTo", false, false,
			floorCycle(wideQueues), bareCycle(wideQueues), brokerCycle(wideQueues, consumeBatch)},
		{"W4", "publish to confirm, one at a time", true, false,
			(*Bench).floorAlone, (*Bench).bareAlone, (*Bench).brokerAlone},
		{"W5", "publish to delivery, paced", true, false,
			(*Bench).floorPaced, (*Bench).barePaced, (*Bench).brokerPaced},
		{"W6/Batch", "transient: publish, consume and ack in batches, 8 queues", false, true,
			channelCycle(wideQueues), sliceCycle(wideQueues), transientCycle(wideQueues)},
	}
}

// Bench is a floor, a bare log and a broker on one disk.
type Bench struct {
	cfg     Config
	ctx     context.Context // of all calls; only an error cancels it during a run
	cancel  context.CancelFunc
	broker  *bourse.Broker
	floor   *floor
	bare    *bareLog
	body    []byte // random, so that compression cannot make it smaller
	message bourse.Message
	epoch   time.Time
}

// Open creates the floor, the bare log and the broker in cfg.Dir, and preallocates their files.
func Open(cfg Config) (*Bench, error) {
	b := &Bench{cfg: cfg.withDefaults(), epoch: time.Now()}
	b.ctx, b.cancel = context.WithCancel(context.Background())
	b.body = make([]byte, b.cfg.Payload)
	_, _ = rand.Read(b.body) // Read cannot fail
	b.message = bourse.Message{RoutingKey: wideName(0), Body: b.body}
	prepared := b.cfg.logBytes(recordSizes{b.cfg.Payload + 128, 64})
	var err error
	b.broker, err = bourse.NewBroker(b.ctx, bourse.Options{
		Dir: filepath.Join(b.cfg.Dir, "broker"), Preallocate: prepared, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return nil, err
	}
	var declarations []bourse.Declaration
	for i := range wideQueues {
		declarations = append(declarations, bourse.Queue{Name: wideName(i)}, bourse.Queue{Name: transientName(i), Transient: true})
	}
	err = b.broker.Declare(b.ctx, declarations...)
	if err == nil {
		var sizes recordSizes
		sizes, err = b.calibrate()
		if err == nil {
			b.floor, err = openFloor(b.cfg, sizes)
		}
		if err == nil {
			b.bare, err = openBare(b.cfg.Dir, sizes)
			if err != nil {
				err = errors.Join(err, b.floor.log.close())
			}
		}
	}
	if err != nil {
		return nil, errors.Join(err, b.broker.Close())
	}
	// The broker preallocates its log in the background. The floor and the bare log have done so already.
	for {
		stats, err := b.broker.StatsContext(b.ctx)
		if err != nil {
			return b, err
		}
		if stats.Storage.Bytes >= prepared {
			return b, b.warm()
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// Close closes the floor, the bare log and the broker. The caller removes the directory.
func (b *Bench) Close() error {
	err := b.broker.Close()
	b.cancel()
	return errors.Join(err, b.floor.log.close(), b.bare.log.close())
}

// Sizes describes the log bytes written per publish and per ack. They are measured on the broker; the baselines write the same amounts.
func (b *Bench) Sizes() string {
	return fmt.Sprintf("%d bytes of log for a publish, %d for an ack; a run of the floor ends when its file of %d MiB is full",
		b.floor.sizes.publish, b.floor.sizes.ack, b.floor.log.size>>20)
}

func wideName(i int) string { return "w" + strconv.Itoa(i) }

// calibrate measures what the broker writes for a publish and for an ack.
func (b *Bench) calibrate() (recordSizes, error) {
	const n = 1000
	start, err := b.written()
	if err != nil {
		return recordSizes{}, err
	}
	if _, _, err := b.publishBatch(limit{messages: n}); err != nil {
		return recordSizes{}, err
	}
	published, err := b.written()
	if err != nil {
		return recordSizes{}, err
	}
	s, err := b.takeAndAck(n)
	if err != nil {
		return recordSizes{}, err
	}
	acked, err := b.written()
	return recordSizes{
		publish: max(int(published-start)/n, logHeader+b.cfg.Payload), ack: max(int(acked-published)/n, logHeader),
	}, errors.Join(err, s.Close())
}

// written returns the bytes that the broker has written to its log.
func (b *Bench) written() (uint64, error) {
	stats, err := b.broker.StatsContext(b.ctx)
	return stats.Storage.Written, err
}

// warm runs messages end to end until the broker's log reuses files that were written before.
func (b *Bench) warm() error {
	_, _, err := brokerCycle(1, consumeBatch)(b, limit{messages: max(1, 128<<20/b.floor.sizes.publish)})
	return err
}

// Run measures one side of a scenario. It first pauses briefly to let the disk settle.
func (b *Bench) Run(s Scenario, side Side) (Sample, error) {
	time.Sleep(50 * time.Millisecond)
	return b.run(s, side, limit{messages: b.cfg.Messages, until: time.Now().Add(b.cfg.Duration)})
}

func (b *Bench) run(s Scenario, side Side, l limit) (Sample, error) {
	f := s.broker
	switch side {
	case Floor:
		f = s.floor
		b.floor.log.startOver()
	case Bare:
		f = s.bare
	case Broker:
	}
	sample, err := measure(func() (int, []time.Duration, error) { return f(b, l) })
	if err != nil {
		err = fmt.Errorf("%s, %v: %w", s.Name, side, err)
	}
	return sample, err
}

// Reset purges the queues. Scenarios that only publish leave messages in them.
func (b *Bench) Reset() error {
	for i := range wideQueues {
		if _, err := b.broker.Purge(b.ctx, wideName(i)); err != nil {
			return err
		}
	}
	return nil
}

// Round is a run of each side, one after the other.
type Round struct{ Floor, Bare, Broker Sample }

// Ratio returns the broker's throughput, or its median latency, divided by the floor's.
func (r Round) Ratio() float64 { return r.Broker.over(r.Floor) }

// BareRatio is like Ratio, relative to the bare log.
func (r Round) BareRatio() float64 { return r.Broker.over(r.Bare) }

func (s Sample) over(other Sample) float64 {
	if other.P50 > 0 {
		return float64(s.P50) / float64(other.P50)
	}
	return s.Rate() / other.Rate()
}

// Round runs all sides of a scenario. The bare log runs after the broker, so that the broker's remaining work after the purge
// does not slow the next run of the floor.
func (b *Bench) Round(s Scenario) (r Round, err error) {
	r.Floor, err = b.Run(s, Floor)
	if err != nil {
		return r, err
	}
	r.Broker, err = b.Run(s, Broker)
	if err != nil {
		return r, err
	}
	err = b.Reset()
	if err != nil {
		return r, err
	}
	r.Bare, err = b.Run(s, Bare)
	return r, err
}

// oneByOne times calls of publish, one after the other. errFull ends the run without an error.
func oneByOne(l limit, publish func() error) (int, []time.Duration, error) {
	took := make([]time.Duration, 0, 1<<16)
	for !l.reached(len(took)) {
		start := time.Now()
		if err := publish(); errors.Is(err, errFull) {
			break
		} else if err != nil {
			return len(took), took, err
		}
		took = append(took, time.Since(start))
	}
	return len(took), took, nil
}

// paced calls publish Rate times per second. Each body carries the time of the call. A late message is published at once to
// keep the rate. paced stops at an error.
func (b *Bench) paced(l limit, publish func(body []byte) error) int {
	pause := time.Second / time.Duration(b.cfg.Rate)
	n := 0
	for next := time.Now(); !l.reached(n); n++ {
		if early := time.Until(next); early > 0 {
			time.Sleep(early)
		}
		next = next.Add(pause)
		body := make([]byte, b.cfg.Payload)
		copy(body, b.body)
		binary.LittleEndian.PutUint64(body, uint64(time.Since(b.epoch)))
		if publish(body) != nil {
			break
		}
	}
	return n
}

// age is how long ago a paced body was published.
func (b *Bench) age(body []byte) time.Duration {
	return time.Since(b.epoch) - time.Duration(binary.LittleEndian.Uint64(body))
}

// inParallel runs part n times concurrently and returns the sum of the counts.
func inParallel(n int, part func(i int) (int, error)) (int, []time.Duration, error) {
	counts, errs := make([]int, n), make([]error, n)
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { counts[i], errs[i] = part(i) })
	}
	all.Wait()
	total := 0
	for _, c := range counts {
		total += c
	}
	return total, nil, errors.Join(errs...)
}
