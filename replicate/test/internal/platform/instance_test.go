package platform

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/config"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/seam"
	"github.com/boursemq/bourse/replicate/internal/test/simnet"
)

const (
	program = "../../../examples/start"

	publishInterval = 500 * time.Millisecond
	publishTimeout  = 5 * time.Second
	statsInterval   = 4 * time.Second
)

// instance is the program in one slot, with a supervisor that restarts it until it gets a signal.
type instance struct {
	slot
	network *simnet.Network
	oracle  *oracle

	signalled context.Context
	signal    context.CancelFunc
	killed    atomic.Bool
	process   atomic.Pointer[process] // the latest that has a broker

	setReady func()
	ready    chan struct{} // closed when the readiness probe has passed for the first time
	exited   chan struct{} // closed when the last process has ended
}

// process is one run of the program.
type process struct {
	host   *simnet.Host
	node   *replicate.Node
	broker *bourse.Broker
}

func startInstance(s slot, network *simnet.Network, o *oracle) *instance {
	in := &instance{slot: s, network: network, oracle: o, ready: make(chan struct{}), exited: make(chan struct{})}
	in.signalled, in.signal = context.WithCancel(context.Background())
	in.setReady = sync.OnceFunc(func() {
		o.note(in, " is ready")
		close(in.ready)
	})
	go in.supervise() // until a signal; the cleanup of the platform waits for it
	return in
}

func (in *instance) String() string {
	return strings.TrimPrefix(fmt.Sprint(in.name, "@", in.machine), "@")
}

func (in *instance) broker() *bourse.Broker { return in.process.Load().broker }

func (in *instance) supervise() {
	defer close(in.exited)
	for in.signalled.Err() == nil {
		in.oracle.note(in, " starts")
		err := in.run(in.signalled)
		in.oracle.note(in, " exits: ", err)
		switch {
		case in.killed.Load():
		case in.signalled.Err() == nil:
			in.oracle.fault("exit without a signal", "%v: %v", in, err)
			time.Sleep(restartTime)
		case err != nil:
			in.oracle.fault("error at a stop", "%v: %v", in, err)
		}
	}
}

// run is the function main of the program. TestInstancesRunTheProgram compares the two.
func (in *instance) run(ctx context.Context) error {
	host := in.network.Host(in.machine)
	defer host.Kill()
	cfg := replicate.Config{
		Name: in.name, Dir: in.volume, Listen: netip.AddrPortFrom(in.machine, 7000).String(), Join: []string{service + ":7000"},
		Expect: expect, Secret: secret, Logger: in.oracle.logger(in),
	}
	*seam.Of(&cfg) = seam.Seams{Listen: host.Listen, Dial: host.Dial, Lookup: in.network.Lookup}
	// Each apply worker has a ticker, which costs CPU time in a bubble. These are enough to give each group of the test its own.
	seam.Of(&cfg).HostConfig = func(hc *config.NodeHostConfig) { hc.Expert.Engine.ApplyShards = 4 }
	send := in.handle

	node, err := replicate.Start(cfg)
	if err != nil {
		return err
	}
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: node, Logger: cfg.Logger})
	if err != nil {
		return err
	}
	in.process.Store(&process{host: host, node: node, broker: b})
	defer in.serve(b)()
	_, err = b.Reconcile(ctx, bourse.ReconcileOptions{}, bourse.JobQueue("mail"))
	if err == nil {
		err = b.Work(ctx, "mail", send, bourse.WorkOptions{Concurrency: 8})
	}
	return errors.Join(err, b.Shutdown(context.Background()))
}

// serve stands for the HTTP server. It is probed from the start, and gets requests once it has been ready.
func (in *instance) serve(b *bourse.Broker) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var requests sync.WaitGroup
	every := func(interval time.Duration, f func()) {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(interval):
				f()
			}
		}
	}
	requests.Go(func() { every(statsInterval, func() { in.oracle.checkHealth(ctx, in, b) }) })
	requests.Go(func() {
		ready := false
		every(probeInterval, func() {
			if ready || !b.Health().Ready {
				return
			}
			ready = true
			in.setReady()
			requests.Go(func() { every(publishInterval, func() { in.oracle.publish(ctx, in, b) }) })
		})
	})
	return func() {
		cancel()
		requests.Wait()
	}
}

// handle is the handler of the jobs. Every fifth takes seconds, and longer on some instances than on others. So instances that get their
// signals together do not call Shutdown together.
func (in *instance) handle(ctx context.Context, d *bourse.Delivery) error {
	n, _ := strconv.Atoi(string(d.Body))
	if n%5 == 0 {
		select {
		case <-time.After(time.Second + time.Duration(in.ordinal%5)*1500*time.Millisecond):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	in.oracle.arrive("mail", n)
	return nil
}

// kill is kill -9: the others hear nothing more from the process.
func (in *instance) kill() {
	if in.killed.Swap(true) {
		return
	}
	in.oracle.noteKill(in)
	if p := in.process.Load(); p != nil {
		p.host.Kill()
		seam.Fail(p.node, errors.New("killed"))
	}
	in.signal()
}

// votes returns the number of Raft groups in which the instance votes.
func (in *instance) votes() (n int) {
	node := in.process.Load().node
	for _, g := range seam.Inspect(node).Groups {
		if slices.Contains(g.Voters, node.Node()) {
			n++
		}
	}
	return n
}

// The program reads the environment, waits for signals and opens a port, so it cannot run in a bubble as it is.
func TestInstancesRunTheProgram(t *testing.T) {
	lifeCycle := func(file, function string) (calls []string) {
		source, err := os.ReadFile(file)
		require.NoError(t, err)
		_, body, _ := strings.Cut(string(source), function)
		body, _, _ = strings.Cut(body, "\n}\n")
		for line := range strings.Lines(body) {
			line, _, _ = strings.Cut(line, " // ")
			line = strings.Replace(line, ", Logger: cfg.Logger", "", 1)
			line = strings.Replace(line, "\treturn errors.", "\tcheck(errors.", 1)
			isCall := slices.ContainsFunc([]string{" b.", "node.", "replicate.Start", "bourse.NewBroker"}, func(call string) bool {
				return strings.Contains(line, call)
			})
			if isCall && !strings.Contains(line, "b.Enqueue") {
				calls = append(calls, strings.TrimRight(line, ")\n"))
			}
		}
		return calls
	}
	want := lifeCycle(program+"/main.go", "func main()")
	require.Len(t, want, 5)
	require.Equal(t, want, lifeCycle("instance_test.go", "func (in *instance) run("))
}
