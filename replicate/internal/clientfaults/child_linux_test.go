package clientfaults

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/remotetest"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/replicate"
)

// The processes of the loop are the test binary itself. Each reads commands from its standard input, and writes its journal to its standard
// output. That is a pipe, so SIGKILL loses nothing that was written.

// childEnv has the arguments of a child, a childArgs as JSON.
const childEnv = "BOURSE_CLIENTS_CHILD"

type childArgs struct {
	Process int // unique within a loop

	Dial   string // makes it a client of these addresses
	Listen string // makes it a server, of Dir or of Node
	Dir    string // without Listen, the process shares it
	Node   *replicate.Config
}

func TestMain(m *testing.M) {
	text := os.Getenv(childEnv)
	if text == "" {
		os.Exit(m.Run())
	}
	c := &child{late: map[event]bool{}, changed: make(chan struct{})}
	c.must("the arguments", json.Unmarshal([]byte(text), &c.childArgs))
	c.run()
}

// event is a line of a journal.
type event struct {
	Kind       string
	Key        key    `json:",omitzero"`
	Deliveries int    `json:",omitzero"`
	Failures   int    `json:",omitzero"`
	Outcome    string `json:",omitzero"`
	Text       string `json:",omitzero"`
}

// The values of event.Kind.
const (
	eventPublished = "published"
	eventStarted   = "started"   // a handler
	eventCancelled = "cancelled" // the handler of a long job
	eventAcked     = "acked"
	eventOwner     = "owner" // the process has the shared directory
	eventDone      = "done"  // the command in Text
	eventLog       = "log"
	eventWrong     = "wrong"
)

// The values of event.Outcome.
const (
	accepted = "accepted"
	refused  = "refused"
	unknown  = "unknown"
)

func outcomeOf(err error) string {
	switch {
	case err == nil:
		return accepted
	case errors.Is(err, bourse.ErrUnknownOutcome):
		return unknown
	}
	return refused
}

type child struct {
	childArgs
	broker     *bourse.Broker
	server     *remote.Server
	stopping   atomic.Bool // from now on calls may fail
	calm       chan struct{}
	bursts     []chan struct{}
	publishers sync.WaitGroup

	mu       sync.Mutex
	released int            // the long jobs up to this round are acked
	late     map[event]bool // the starts of long jobs that have since gone to another process
	changed  chan struct{}  // closed and replaced when one of these changes
}

func (c *child) note(e event) {
	line, _ := json.Marshal(e)
	_, _ = os.Stdout.Write(append(line, '\n'))
}

// check reports the error of a call, unless the process is being stopped.
func (c *child) check(call string, err error) {
	if err != nil && !c.stopping.Load() {
		c.note(event{Kind: eventWrong, Text: fmt.Sprint(call, " has failed: ", err)})
	}
}

func (c *child) must(call string, err error) {
	if err != nil {
		c.note(event{Kind: eventWrong, Text: fmt.Sprint(call, " has failed: ", err)})
		os.Exit(1)
	}
}

// Write takes a record of the log.
func (c *child) Write(record []byte) (int, error) {
	if c.note(event{Kind: eventLog, Text: strings.TrimSpace(string(record))}); strings.Contains(string(record), "taken over the shared") {
		c.note(event{Kind: eventOwner})
	}
	return len(record), nil
}

func (c *child) run() {
	ctx := context.Background()
	c.open(ctx)
	if c.Listen == "" {
		c.load(ctx)
	}
	for commands := bufio.NewScanner(os.Stdin); commands.Scan(); {
		c.obey(ctx, commands.Text())
		c.note(event{Kind: eventDone, Text: commands.Text()})
	}
	os.Exit(1) // the loop has died
}

func (c *child) open(ctx context.Context) {
	var err error
	// A short log makes checkpoints frequent, which must keep the stamps of publishes.
	opts := bourse.Options{Dir: c.Dir, Preallocate: 1 << 20, Logger: slog.New(slog.NewTextHandler(c, nil))}
	switch {
	case c.Dial != "":
		token, _ := remote.NewToken(remotetest.Secret, fmt.Sprint("client ", c.Process))
		c.broker, err = remote.Dial(ctx, c.Dial, remote.Options{Token: token, Logger: opts.Logger})
		c.must("Dial", err)
	case c.Listen == "":
		opts.DirWait = time.Hour
		c.broker, err = remote.Share(ctx, opts)
		if c.must("Share", err); !backend.PartsOf(c.broker).Backend.Traits().Resumes {
			c.note(event{Kind: eventOwner})
		}
	default:
		if c.Node != nil {
			c.Node.Logger, opts.Preallocate = opts.Logger, 0
			opts.Engine, err = replicate.Start(*c.Node)
			c.must("Start", err)
		}
		c.broker, err = bourse.NewBroker(ctx, opts)
		c.must("NewBroker", err)
		c.server, err = remote.NewServer(c.broker, remote.ServerOptions{Secret: remotetest.Secret, Lease: lease})
		c.must("NewServer", err)
		l, err := net.Listen("tcp", c.Listen)
		c.must("Listen", err)
		go func() { c.must("Serve", c.server.Serve(l)) }() // ends with the process
	}
}

func (c *child) obey(ctx context.Context, command string) {
	var verb string
	var round, n, deliveries int
	_, _ = fmt.Sscan(command, &verb, &round, &n, &deliveries)
	switch verb {
	case "ready":
		for tick := time.Tick(10 * time.Millisecond); !c.broker.Health().Ready || !c.broker.Health().SafeToStop; {
			<-tick
		}
	case "burst":
		for _, burst := range c.bursts {
			select {
			case burst <- struct{}{}:
			default:
			}
		}
	case "hold":
		for i := range n {
			_, err := c.broker.Enqueue(ctx, "held", bourse.Message{Body: heldKey(round, i).body()})
			c.check("Enqueue", err)
		}
	case "release":
		c.change(func() { c.released = round })
	case "late":
		c.change(func() { c.late[event{Key: heldKey(round, n), Deliveries: deliveries}] = true })
	case "calm":
		close(c.calm)
		c.publishers.Wait()
	case "Close", "Shutdown", "Server.Shutdown":
		c.stopping.Store(true)
		if verb == "Server.Shutdown" {
			c.must(verb, c.server.Shutdown(ctx))
		} else if verb == "Shutdown" {
			c.must(verb, c.broker.Shutdown(ctx))
		}
		c.must("Close", c.broker.Close())
		c.publishers.Wait()
		os.Exit(0)
	}
}

func (c *child) change(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
	close(c.changed)
	c.changed = make(chan struct{})
}

// load starts the goroutines of a client, which end with the process.
func (c *child) load(ctx context.Context) {
	c.must("Declare", c.broker.Declare(ctx, declarations...))
	for queue, h := range map[string]bourse.Handler{"jobs": c.short, "tasks": c.short, "held": c.long} {
		w, err := c.broker.StartWork(ctx, queue, h, bourse.WorkOptions{Concurrency: 8, Grace: 20 * time.Millisecond})
		c.must("StartWork", err)
		go func() { // ends with the Work
			<-w.Done()
			c.check("Work", fmt.Errorf("it has ended on %s: %w", queue, w.Err()))
		}()
	}
	c.calm = make(chan struct{})
	for name, s := range streams {
		c.repeat(func(call int) {
			ms := make([]bourse.Message, s.size)
			for i := range ms {
				ms[i] = key{c.Process, name, call*s.size + i}.message()
			}
			for i, err := range s.publish(ctx, c.broker, ms) {
				c.check("a publish of the stream "+name, err)
				c.note(event{Kind: eventPublished, Key: key{c.Process, name, call*s.size + i}, Outcome: outcomeOf(err)})
			}
		})
	}
	c.repeat(func(call int) {
		if call%2 == 0 {
			c.check("Declare", c.broker.Declare(ctx, declarations[0]))
			return
		}
		for _, err := range c.broker.Browse(ctx, "copies", bourse.BrowseOptions{Limit: 1}) {
			c.check("Browse", err)
		}
	})
}

// repeat calls f at a modest rate. A burst is several calls without a pause, so that a fault finds some in flight.
func (c *child) repeat(f func(call int)) {
	const interval, burstCalls = 250 * time.Millisecond, 8
	burst := make(chan struct{}, 1)
	c.bursts = append(c.bursts, burst)
	c.publishers.Go(func() {
		for call, rush := 0, 0; !c.stopping.Load(); call++ {
			if f(call); rush > 0 {
				rush--
				continue
			}
			select {
			case <-time.After(interval):
			case <-burst:
				rush = burstCalls
			case <-c.calm:
				return
			}
		}
	})
}

func (c *child) start(d *bourse.Delivery) event {
	k, err := keyOf(d.Body)
	c.must("a delivery", err)
	e := event{Kind: eventStarted, Key: k, Deliveries: d.Deliveries, Failures: d.Failures}
	c.note(e)
	return e
}

// acked notes the result of an ack. When its session ends, it may be stale or of unknown outcome.
func (c *child) acked(e event, method string, err error) {
	if !errors.Is(err, bourse.ErrStaleDelivery) && !errors.Is(err, bourse.ErrUnknownOutcome) {
		c.check(method, err)
	}
	e.Kind, e.Text, e.Outcome = eventAcked, method, outcomeOf(err)
	c.note(e)
}

func (c *child) short(ctx context.Context, d *bourse.Delivery) (err error) {
	e := c.start(d)
	ctx = context.WithoutCancel(ctx)
	switch e.Key.ackedBy() {
	case "Ack":
		err = d.Ack()
	case "AckSync":
		err = d.AckSync(ctx)
	default:
		err = d.AckAndPublish(ctx, bourse.Message{RoutingKey: "results", Mandatory: true, Body: d.Body})
	}
	c.acked(e, e.Key.ackedBy(), err)
	return err
}

// long runs until its round is released or it is cancelled. It also tries the acks that must be refused.
func (c *child) long(ctx context.Context, d *bourse.Delivery) error {
	e := c.start(d)
	mustRefuse := func(which string, err error) {
		if !errors.Is(err, bourse.ErrStaleDelivery) && !c.stopping.Load() {
			c.note(event{Kind: eventWrong, Text: fmt.Sprintf("the %s of %v has returned %v, want ErrStaleDelivery", which, e.Key, err)})
		}
		c.acked(e, which, err)
	}
	for tried := false; ; {
		c.mu.Lock()
		released, late, changed := c.released >= e.Key.Process, c.late[event{Key: e.Key, Deliveries: e.Deliveries}], c.changed
		c.mu.Unlock()
		if late && !tried {
			tried, changed = true, nil
			mustRefuse("late Ack", d.Ack())
		} else if released {
			err := d.AckSync(context.WithoutCancel(ctx))
			c.acked(e, "AckSync", err)
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			if !tried && !c.stopping.Load() {
				mustRefuse("cancelled AckSync", d.AckSync(context.WithoutCancel(ctx)))
			}
			e.Kind, e.Text = eventCancelled, context.Cause(ctx).Error()
			c.note(e)
			return ctx.Err()
		}
	}
}
