package replicate

// The application of TestClusterFaults: a process with a node, a broker, publishers and consumers. It writes what they see to its standard
// output, a line for each event: time, kind, name, count. A line on its standard input is an order:
//
//	clock 3600      its clock goes forward by so many seconds, or back
//	quiet           its publishers stop; "quiet" comes when they have
//	left            "left" comes with the number of messages in the queue
//	leader          "leader" comes with the node that leads the queue
//	state           it writes what its logs are doing to its standard error
//	poison          it publishes a job that kills each process that gets it; "died" comes before that
//	parked          "parked" comes with the number of messages in the parking queue
//
// "good" has the time at which an ack was sent that has counted. At the end of the input it says "stops", and shuts down.

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/boursemq/bourse"
)

// faultArgs are the arguments of a child.
type faultArgs struct {
	Config Config
	Run    int           // how often this node has started
	Poison bool          // it only works on the queue "poison"
	Pace   time.Duration // its publishers send single messages so far apart; 0: batches, as fast as they can
	Probes bool          // it makes the events of probe_test.go too
	Deep   bool          // it only declares the queue "0", says "quiet", and waits for the orders of deep
	Anew   bool          // it calls Replace first, and says "replaced"
	Idle   int           // it only declares so many queues, subscribes to each, and says "quiet"
}

var poisonQueue = bourse.Queue{Name: "poison", MaxRetries: faultRetries}

func init() { childMain = faultChild }

const (
	faultBatch      = 50
	faultPublishers = 3
	faultConsumers  = 2
	faultRetries    = 3
)

type faultApp struct {
	args faultArgs
	b    *bourse.Broker
	mu   sync.Mutex
	out  *bufio.Writer
	deep deep
}

func (a *faultApp) tell(kind, name string, count int) {
	a.tellAt(time.Now(), kind, name, count)
	a.flush()
}

func (a *faultApp) flush() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.out.Flush()
}

func (a *faultApp) tellAt(at time.Time, kind, name string, count int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	fmt.Fprintln(a.out, at.UnixNano(), kind, name, count)
}

func faultBody(name string) []byte {
	h := fnv.New64a()
	h.Write([]byte(name))
	return fmt.Appendf(nil, "%s %x %s", name, h.Sum64(), strings.Repeat("x", int(h.Sum64()%900)))
}

func faultChild(text string) (code int) {
	a := &faultApp{out: bufio.NewWriterSize(os.Stdout, 64<<10)}
	if err := json.Unmarshal([]byte(text), &a.args); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 2
	}
	a.args.Config.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	if a.args.Anew {
		benchMust(Replace(context.Background(), a.args.Config))
		a.tell("replaced", "all", 0)
	}
	node, err := Start(a.args.Config)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 2
	}
	ctx := context.Background()
	clock := &steppedClock{start: time.Now()}
	var engine bourse.Engine = node
	if a.args.Probes {
		engine = hashedNode{node, a}
	}
	if a.b, err = bourse.NewBroker(ctx, bourse.Options{Engine: engine, Clock: clock, Logger: a.args.Config.Logger}); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 2
	}
	publishing, stop := context.WithCancel(ctx)
	consuming, end := context.WithCancel(ctx)
	var publishers, consumers sync.WaitGroup
	var healed atomic.Bool
	publishers.Go(func() {
		if a.args.Deep {
			poll(func() bool { return a.b.Declare(ctx, bourse.Queue{Name: "0"}) == nil })
			a.tell("quiet", "all", 0)
			return
		}
		if a.args.Idle > 0 {
			a.idle(ctx)
			return
		}
		if !poll(func() bool { return a.declare(consuming) == nil }) {
			return
		}
		if a.args.Probes {
			publishers.Go(func() { a.probe(publishing, &healed) })
			publishers.Go(func() { a.observe(publishing, node) })
		}
		if a.args.Poison {
			consumers.Go(func() {
				_ = a.b.Work(consuming, poisonQueue.Name, func(context.Context, *bourse.Delivery) error {
					a.tell("died", "now", 0)
					return syscall.Kill(os.Getpid(), syscall.SIGKILL)
				}, bourse.WorkOptions{})
			})
			return
		}
		for i := range faultPublishers {
			publishers.Go(func() { a.publish(publishing, i) })
		}
		for i := range faultConsumers + 1 {
			consumers.Go(func() {
				for consuming.Err() == nil {
					a.consume(consuming, i == faultConsumers)
				}
			})
		}
	})
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		var seconds, count int
		var order string
		if _, err := fmt.Sscanf(in.Text(), "deep %s %d", &order, &count); err == nil {
			a.deep.obey(a, order, count)
		}
		if _, err := fmt.Sscanf(in.Text(), "clock %d", &seconds); err == nil {
			clock.by.Add(int64(seconds) * int64(time.Second))
			continue
		}
		switch in.Text() {
		case "state":
			node.describe()
		case "left":
			stats, _ := a.b.QueueStats("jobs")
			a.tell("left", "jobs", stats.Ready+stats.Unacked+stats.Delayed)
		case "leader":
			stats, _ := a.b.QueueStats("jobs")
			a.tell("leader", "jobs", int(stats.Leader))
		case "parked":
			stats, _ := a.b.QueueStats(bourse.ParkingQueue)
			a.tell("parked", "all", stats.Ready)
		case "poison":
			err := a.b.Declare(ctx, poisonQueue)
			if err == nil {
				_, err = a.b.Enqueue(ctx, poisonQueue.Name, bourse.Message{})
			}
			if err != nil {
				fmt.Fprintln(os.Stderr, err)
			}
		case "quiet":
			healed.Store(true)
			stop()
			go func() { // ends when what was tried is stored
				publishers.Wait()
				a.tell("quiet", "all", 0)
			}()
		}
	}
	stop()
	publishers.Wait()
	a.tell("stops", "all", 0)
	end()
	consumers.Wait()
	if err := a.b.Shutdown(ctx); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

func (a *faultApp) declare(ctx context.Context) error {
	ds := []bourse.Declaration{bourse.Queue{
		Name: "jobs", MaxRetries: bourse.NoLimit, Dedup: bourse.Dedup{Window: time.Hour, MaxIDs: bourse.MaxDedupIDs},
		AckDeadline: 30 * time.Minute, // longer than any fault, and shorter than a step of a clock
	}, poisonQueue}
	if a.args.Probes {
		ds = append(ds, probed...)
	}
	return a.b.Declare(ctx, ds...)
}

func (a *faultApp) idle(ctx context.Context) {
	together(a.args.Idle, func(i int) {
		benchMust(a.b.Declare(ctx, bourse.Queue{Name: fmt.Sprint(i)}))
		_, err := a.b.Subscribe(ctx, fmt.Sprint(i), bourse.SubscribeOptions{})
		benchMust(err)
	})
	a.tell("quiet", "all", 0)
}

// describe writes what the logs of a node are doing.
func (n *Node) describe() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for shard, l := range n.logs {
		leader, term, known, err := n.leader(shard)
		l.mu.Lock()
		fmt.Fprintf(os.Stderr, "node %d, shard %d: leader %d in term %d (%v, %v), epoch %d\n",
			n.cfg.NodeID, shard, leader, term, known, err, l.epoch)
		fmt.Fprintf(os.Stderr, "\tstream %x begun %v, seq %d, %d in flight, %d wait, %d bytes unsent\n",
			l.stream, l.begun, l.seq, len(l.flight), len(l.waiting), l.unsent)
		l.mu.Unlock()
		l.replica.run.Lock()
		fmt.Fprintf(os.Stderr, "\tposition %x\n", l.replica.position)
		l.replica.run.Unlock()
	}
}

// publish publishes batches, and each of them again until all of it is confirmed.
func (a *faultApp) publish(ctx context.Context, publisher int) {
	var pace *time.Ticker
	if a.args.Pace > 0 {
		pace = time.NewTicker(a.args.Pace)
		defer pace.Stop()
	}
	for n := 0; ctx.Err() == nil; n++ {
		batch := make([]bourse.Message, faultBatch)
		patience := 5 * time.Second
		if pace != nil {
			<-pace.C
			batch = batch[:1]
			if publisher == 0 { // it gives up during each election, so that its ids do come again
				patience = 200 * time.Millisecond
			}
		}
		for i := range batch {
			name := fmt.Sprintf("%d.%d.%d.%d", a.args.Config.NodeID, a.args.Run, publisher, n*faultBatch+i)
			batch[i] = bourse.Message{RoutingKey: "jobs", ID: name, Body: faultBody(name), Mandatory: true}
			a.tellAt(time.Now(), eventTried, name, 0)
		}
		a.flush()
		for left := batch; len(left) > 0; { // also when ctx has ended: what was tried is finished
			try, cancel := context.WithTimeout(context.Background(), patience)
			err := a.b.PublishBatch(try, left)
			cancel()
			var parts *bourse.BatchError
			var again []bourse.Message
			for i, m := range left {
				switch {
				case err == nil, errors.As(err, &parts) && parts.Errs[i] == nil:
					a.tellAt(time.Now(), eventConfirmed, m.ID, 0)
				default:
					again = append(again, m)
				}
			}
			if left = again; len(left) > 0 && errors.Is(err, bourse.ErrClosed) {
				return
			}
		}
		a.flush()
	}
}

// consume takes messages until the subscription ends. A slow consumer always holds a message, so that each fault finds work under way.
func (a *faultApp) consume(ctx context.Context, slow bool) {
	good, prefetch := time.Now(), 4*faultBatch
	if slow {
		prefetch = 2
	}
	ended := func(err error) {
		switch now := time.Now(); {
		case ctx.Err() != nil:
		case errors.Is(err, bourse.ErrNoQuorum), errors.Is(err, bourse.ErrUnknownOutcome):
			a.tellAt(now, eventLost, "all", int(now.Sub(good).Milliseconds())+1)
			a.flush()
		default:
			a.tell(eventWrong, strings.Join(strings.Fields(err.Error()), "_"), 0)
		}
	}
	s, err := a.b.Subscribe(ctx, "jobs", bourse.SubscribeOptions{Prefetch: prefetch})
	if err != nil {
		ended(err)
		return
	}
	defer func() { _ = s.Close() }()
	for {
		ds, err := s.NextBatch(ctx, faultBatch)
		if err != nil {
			ended(err)
			return
		}
		for _, d := range ds {
			a.tellAt(time.Now(), eventGot, d.ID, d.Deliveries)
			if string(d.Body) != string(faultBody(d.ID)) {
				a.tellAt(time.Now(), eventWrong, "body-of-"+d.ID, 0)
			}
		}
		if slow {
			a.flush()
			select {
			case <-time.After(time.Second):
			case <-s.Done():
			case <-ctx.Done():
			}
		}
		sent := time.Now()
		for _, d := range ds { // before the acks, which may take effect though this process hears nothing of it
			a.tellAt(time.Now(), eventAcks, d.ID, 0)
		}
		a.flush()
		last := len(ds) - 1
		for _, d := range ds[:last] {
			if err = d.Ack(); err != nil {
				break
			}
		}
		if err == nil && ackSync(ctx, s, ds[last]) == nil { // with it, the acks before are in the log
			now := time.Now()
			for _, d := range ds {
				a.tellAt(now, eventDone, d.ID, d.Deliveries)
			}
			good = sent
			a.tellAt(good, "good", "all", 0)
		}
	}
}

// ackSync waits no longer than the subscription lasts, so that its end is told at once.
func ackSync(ctx context.Context, s *bourse.Subscription, d *bourse.Delivery) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { // ends with the call
		select {
		case <-s.Done():
			cancel()
		case <-ctx.Done():
		}
	}()
	return d.AckSync(ctx)
}
