package platform

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/seam"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// backlog is a queue without workers, so that each change has messages to lose.
const backlog = "backlog"

// oracle judges a case:
//
//   - Nothing is lost, and until the kill no job runs twice.
//   - No publish fails on an instance that has been ready and has got no signal, even while fewer than Expect run.
//   - A minute after the last change, any one instance may be killed.
//   - Until the kill, no warning and no problem appears.
//   - Each instance becomes ready, stays live, and exits only after its signal, without an error and within the grace period.
//
// Its methods may be called concurrently.
type oracle struct {
	t     *testing.T
	began time.Time

	mu         sync.Mutex // guards the fields below
	transcript bytes.Buffer
	faults     map[string]int // how often each kind was seen
	loaded     bool
	killed     bool
	published  int
	missing    map[string]map[int]bool // by queue, the confirmed messages that have not arrived
	arrived    map[int]bool
}

func newOracle(t *testing.T) *oracle {
	o := &oracle{
		t: t, began: time.Now(),
		faults: map[string]int{}, missing: map[string]map[int]bool{"mail": {}, backlog: {}}, arrived: map[int]bool{},
	}
	t.Cleanup(o.saveTranscript)
	return o
}

func (o *oracle) saveTranscript() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.t.Failed() {
		return
	}
	file, err := os.CreateTemp("", "bourse-platform-*.txt")
	testkit.Check(o.t).OK(err)
	defer file.Close()
	_, err = o.transcript.WriteTo(file)
	testkit.Check(o.t).OK(err)
	o.t.Logf("faults: %v; the transcript is in %s", o.faults, file.Name())
}

// note adds a line to the transcript.
func (o *oracle) note(parts ...any) {
	o.mu.Lock()
	defer o.mu.Unlock()
	fmt.Fprintf(&o.transcript, "%8.3f %s\n", time.Since(o.began).Seconds(), fmt.Sprint(parts...))
}

func (o *oracle) hasNoted(text string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return bytes.Contains(o.transcript.Bytes(), []byte(text))
}

// fault fails the test, and shows the first fault of each kind.
func (o *oracle) fault(kind, format string, args ...any) {
	text := kind + ": " + fmt.Sprintf(format, args...)
	o.note("FAULT ", text)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.faults[kind]++
	if o.faults[kind] == 1 {
		o.t.Errorf("at %.1fs, %s", time.Since(o.began).Seconds(), text)
	}
}

func (o *oracle) noteKill(in *instance) {
	o.note("SIGKILL for ", in)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.killed = true
}

// alarm is fault for a warning or a problem.
func (o *oracle) alarm(kind, text string) {
	o.mu.Lock()
	excused := o.killed
	o.mu.Unlock()
	if !excused {
		o.fault(kind, "%s", text)
	}
}

// logger returns the Logger of an instance.
func (o *oracle) logger(in *instance) *slog.Logger {
	return slog.New(slog.NewTextHandler(instanceLog{o, in}, nil))
}

// instanceLog gets one record with each write.
type instanceLog struct {
	oracle *oracle
	in     *instance
}

// warning has the groups message and kind of problem.
var warning = regexp.MustCompile(`^level=(?:WARN|ERROR) msg="?([^"]*)"?(?: kind=(\w+))?`)

func (l instanceLog) Write(record []byte) (int, error) {
	_, line, _ := strings.Cut(strings.TrimSpace(string(record)), " ") // without its time
	l.oracle.note(l.in, " ", line)
	if match := warning.FindStringSubmatch(line); match != nil {
		l.oracle.alarm(cmp.Or(match[2], match[1]), fmt.Sprint(l.in, " logs ", line))
	}
	return len(record), nil
}

// checkHealth looks at the liveness probe, and for problems that no log shows.
func (o *oracle) checkHealth(ctx context.Context, in *instance, b *bourse.Broker) {
	health := b.Health()
	stats, err := b.StatsContext(ctx)
	if in.signalled.Err() != nil {
		return
	}
	if !health.Live || err != nil {
		o.fault("not live", "%v: %s; %v", in, health.WhyNotReady, err)
		return
	}
	for _, p := range stats.Cluster.Problems {
		o.alarm(p.Kind, fmt.Sprint(in, " shows ", p.Text))
	}
	for _, p := range stats.JobProblems {
		o.alarm(p.Reason, fmt.Sprintf("%v shows %+v", in, p))
	}
}

func (o *oracle) beginLoad(b *bourse.Broker) {
	ctx, cancel := context.WithTimeout(o.t.Context(), testkit.Timeout)
	defer cancel()
	testkit.Check(o.t).OK(b.Declare(ctx, bourse.JobQueue("mail"), bourse.Queue{Name: backlog}))
	o.setLoad(true)
}

func (o *oracle) setLoad(on bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.loaded = on
}

// publish sends the next numbered message through an instance. Every third goes to the backlog.
func (o *oracle) publish(ctx context.Context, in *instance, b *bourse.Broker) {
	o.mu.Lock()
	o.published++
	n, loaded := o.published, o.loaded
	o.mu.Unlock()
	if !loaded {
		return
	}
	queue := "mail"
	if n%3 == 0 {
		queue = backlog
	}
	ctx, cancel := context.WithTimeout(ctx, publishTimeout)
	defer cancel()
	if _, err := b.Enqueue(ctx, queue, bourse.Message{Body: fmt.Append(nil, n)}); err != nil {
		if in.signalled.Err() == nil {
			o.fault("failed publish", "%v: %v", in, err)
		}
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.arrived[n] {
		o.missing[queue][n] = true
	}
}

func (o *oracle) arrive(queue string, n int) {
	o.mu.Lock()
	again := o.arrived[n]
	o.arrived[n] = true
	delete(o.missing[queue], n)
	o.mu.Unlock()
	if again {
		o.alarm("duplicate", fmt.Sprint("message ", n, " has arrived twice"))
	}
}

// checkRedundancy checks for each instance what a kill can show for only one: that every Raft group has a majority without it.
func (o *oracle) checkRedundancy(running []*instance) {
	runs := map[uint64]bool{}
	for _, in := range running {
		runs[in.process.Load().node.Node()] = true
	}
	for _, in := range running {
		if health := in.broker().Health(); !health.Ready || !health.SafeToStop {
			o.fault("not safe to kill", "%v: %s %s", in, health.WhyNotReady, health.WhyNotSafe)
		}
		for _, r := range seam.Inspect(in.process.Load().node).Replicas {
			up := 0
			for _, replica := range r.Voters {
				if runs[uint64(uint32(replica))] {
					up++
				}
			}
			if 2*(up-1) <= len(r.Voters) {
				o.fault("no redundancy", "%v: %d of the %d voters of Raft group %d run", in, up, len(r.Voters), r.Group)
			}
		}
	}
}

// checkMessages ends the load, and waits for all confirmed messages.
func (o *oracle) checkMessages(running []*instance) {
	o.setLoad(false)
	drain := func(_ context.Context, d *bourse.Delivery) error {
		n, _ := strconv.Atoi(string(d.Body))
		o.arrive(backlog, n)
		return nil
	}
	ctx, cancel := context.WithTimeout(o.t.Context(), time.Minute)
	defer cancel()
	_, err := running[0].broker().StartWork(ctx, backlog, drain, bourse.WorkOptions{Concurrency: 64})
	testkit.Check(o.t).OK(err)
	for queue := range o.missing {
		for len(o.missingIn(queue)) > 0 && ctx.Err() == nil {
			time.Sleep(probeInterval)
		}
		if lost := o.missingIn(queue); len(lost) > 0 {
			o.fault("loss", "%d confirmed messages of %s have not arrived, the first is %d", len(lost), queue, lost[0])
		}
	}
}

func (o *oracle) missingIn(queue string) []int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Sorted(maps.Keys(o.missing[queue]))
}
