package bench

// Goal: measure the overhead of package remote. Method: this test binary starts itself again as a server, as many idle clients or as the
// owner of a shared directory. Each figure is the median of rounds that alternate with their baseline.

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/remote"
)

var remoteBounds = flag.Bool("remote.bounds", false, "fail if a benchmark of package remote misses its threshold")

const (
	roleVariable = "BOURSE_BENCH_ROLE"
	benchSecret  = "only for benchmarks on the loopback interface"
	idleClients  = 1000
)

// playRole is the main function of a child process. It prints one line when it is ready, and one for each line of input. It returns when
// the input ends.
func playRole(role, argument string) error {
	ctx := context.Background()
	var brokers []*bourse.Broker
	var err error
	ready := "ready"
	switch role {
	case "server":
		brokers = make([]*bourse.Broker, 1)
		brokers[0], err = bourse.NewBroker(ctx, bourse.Options{Dir: argument})
		if err == nil {
			ready, err = serve(brokers[0])
		}
	case "bare":
		ready, err = serveBare(argument)
	case "owner":
		brokers = make([]*bourse.Broker, 1)
		brokers[0], err = remote.Share(ctx, bourse.Options{Dir: argument})
	case "idle":
		brokers = make([]*bourse.Broker, idleClients)
		for i := 0; i < len(brokers) && err == nil; i++ { // each is a worker without jobs
			brokers[i], err = dial(ctx, argument)
			if err == nil {
				_, err = brokers[i].StartWork(ctx, "idle", func(context.Context, *bourse.Delivery) error { return nil },
					bourse.WorkOptions{})
			}
		}
	}
	if err != nil {
		return err
	}
	fmt.Println(ready)
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		debug.FreeOSMemory()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		fmt.Println(m.HeapInuse + m.StackInuse)
	}
	for _, b := range brokers {
		err = errors.Join(err, b.Close())
	}
	return err
}

func serve(b *bourse.Broker) (address string, _ error) {
	srv, err := remote.NewServer(b, remote.ServerOptions{Secret: benchSecret})
	if err != nil {
		return "", err
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	go func() { _ = srv.Serve(l) }() // ends when b closes
	return l.Addr().String(), nil
}

// bareFile returns a function that writes and fsyncs a message, which is the least that a confirm takes.
func bareFile(dir string) (store func([]byte) error, _ error) {
	f, err := os.CreateTemp(dir, "bare") // closed by its finalizer
	return func(body []byte) error {
		_, err := f.WriteAt(body, 0)
		return errors.Join(err, f.Sync())
	}, err
}

// serveBare answers one connection without TLS, a protocol or a broker. It shows what two processes cost on this machine.
func serveBare(dir string) (address string, _ error) {
	store, err := bareFile(dir)
	if err != nil {
		return "", err
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	go func() { // ends with the process
		conn, err := l.Accept()
		for body := make([]byte, 1024); err == nil; {
			_, err = io.ReadFull(conn, body)
			if err == nil {
				err = store(body)
			}
			if err == nil {
				_, err = conn.Write(body[:1])
			}
		}
		_ = l.Close()
	}()
	return l.Addr().String(), nil
}

func dial(ctx context.Context, address string) (*bourse.Broker, error) {
	token, err := remote.NewToken(benchSecret, "bench")
	if err != nil {
		return nil, err
	}
	return remote.Dial(ctx, address, remote.Options{Token: token})
}

// child is a process in a role.
type child struct {
	*exec.Cmd
	in    io.WriteCloser
	out   *bufio.Scanner
	ready string
}

func startChild(b *testing.B, role, argument string) *child {
	c := &child{Cmd: exec.Command(os.Args[0])}
	c.Env = append(os.Environ(), roleVariable+"="+role+" "+argument)
	c.Stderr = os.Stderr
	var err error
	c.in, err = c.StdinPipe()
	check(b, err)
	out, err := c.StdoutPipe()
	check(b, err)
	check(b, c.Start())
	b.Cleanup(c.stop)
	c.out = bufio.NewScanner(out)
	if !c.out.Scan() {
		b.Fatalf("the %s did not start", role)
	}
	c.ready = c.out.Text()
	return c
}

func (c *child) stop() {
	_ = c.in.Close()
	_ = c.Wait() // it may have been killed, or stopped before
}

// memory returns the bytes of heap and stacks that the process uses.
func (c *child) memory(b *testing.B) float64 {
	_, err := io.WriteString(c.in, "\n")
	check(b, err)
	c.out.Scan()
	n, err := strconv.ParseFloat(c.out.Text(), 64)
	check(b, err)
	return n
}

func tempDir(b *testing.B) string {
	dir, err := Dir(os.Getenv("BOURSE_BENCH_DIR"))
	check(b, err)
	b.Cleanup(func() { check(b, os.RemoveAll(dir)) })
	return dir
}

// on returns the scenarios' workload on a broker, with 1 KB bodies and a durable queue.
func on(b *testing.B, broker *bourse.Broker, err error) *Bench {
	check(b, err)
	b.Cleanup(func() { check(b, broker.Close()) })
	w := &Bench{cfg: Config{}.withDefaults(), broker: broker, message: bourse.Message{RoutingKey: "lone", Body: make([]byte, 1024)}}
	w.ctx, w.cancel = context.WithCancel(b.Context())
	_, _ = rand.Read(w.message.Body)
	check(b, broker.Declare(w.ctx, bourse.Queue{Name: "q"}, bourse.Queue{Name: "lone"}, bourse.Queue{Name: "idle"}))
	return w
}

func inProcess(b *testing.B) *Bench {
	broker, err := bourse.NewBroker(b.Context(), bourse.Options{Dir: tempDir(b)})
	return on(b, broker, err)
}

func throughTLS(b *testing.B) (*Bench, *child) {
	server := startChild(b, "server", tempDir(b))
	broker, err := dial(b.Context(), server.ready)
	return on(b, broker, err), server
}

// throughput is W2 for one second.
func throughput(b *testing.B, w *Bench) float64 {
	begin := time.Now()
	n, err := w.cycle("q", consumeNext, limit{until: begin.Add(time.Second)})
	check(b, err)
	return float64(n) / time.Since(begin).Seconds()
}

func report(b *testing.B, unit string, values []float64, least, most float64) {
	reportWithin(b, *remoteBounds, unit, values, least, most)
}

// reportWithin reports the median of values. If bounded is set, it fails unless the median is within the bounds.
func reportWithin(b *testing.B, bounded bool, unit string, values []float64, least, most float64) {
	v := quantile(values, 0.5)
	b.ReportMetric(v, unit)
	if bounded && (v < least || most > 0 && v > most) {
		b.Errorf("%s: %.3g, want at least %g and at most %g (0: any)", unit, v, least, most)
	}
}

// BenchmarkRemoteThroughput compares a client over loopback and TLS with a broker in its own process. System calls, TLS and copying take
// about half of the client's CPU time.
func BenchmarkRemoteThroughput(b *testing.B) {
	near := inProcess(b)
	far, _ := throughTLS(b)
	throughput(b, near)
	throughput(b, far)
	var rates, ratios []float64
	for b.Loop() {
		local, remote := throughput(b, near), throughput(b, far)
		rates = append(rates, remote)
		ratios = append(ratios, remote/local)
	}
	report(b, "msgs/s", rates, 0, 0)
	report(b, "x-in-process", ratios, 0.3, 0)
}

// BenchmarkRemoteConfirm measures how much longer a lone confirm takes through a server. bare-ms-slower is the part of that which any two
// processes need on this machine.
func BenchmarkRemoteConfirm(b *testing.B) {
	lone := func(confirm func() error) float64 {
		_, took, err := oneByOne(limit{messages: 500}, confirm)
		check(b, err)
		return quantile(took, 0.5).Seconds() * 1000
	}
	publish := func(w *Bench) float64 { return lone(func() error { return w.broker.Publish(w.ctx, w.message) }) }
	near := inProcess(b)
	far, _ := throughTLS(b)
	store, err := bareFile(tempDir(b))
	check(b, err)
	conn, err := net.Dial("tcp", startChild(b, "bare", tempDir(b)).ready)
	check(b, err)
	b.Cleanup(func() { check(b, conn.Close()) })
	exchange := func() error {
		_, err := conn.Write(near.message.Body)
		_, failed := conn.Read(make([]byte, 1))
		return errors.Join(err, failed)
	}
	var times, slower, bare []float64
	for b.Loop() {
		local, remote := publish(near), publish(far)
		times = append(times, remote)
		slower = append(slower, remote-local)
		bare = append(bare, lone(exchange)-lone(func() error { return store(near.message.Body) }))
	}
	report(b, "ms", times, 0, 0)
	report(b, "bare-ms-slower", bare, -1, 0)
	report(b, "ms-slower", slower, -1, 0.32) // two shared cores measure 0.20 to 0.27
}

// BenchmarkRemoteIdleClients measures the server's heap and stacks for each of 1,000 idle workers, and the share of its throughput that a
// busy client keeps beside them. They cost throughput through their pings, which use the same CPUs, and because each garbage collection of
// the server scans their goroutines.
func BenchmarkRemoteIdleClients(b *testing.B) {
	far, server := throughTLS(b)
	throughput(b, far)
	warm := func() float64 {
		throughput(b, far)                             // measuring the memory has emptied the server's heap
		return throughput(b, far) + throughput(b, far) // every idle client pings once
	}
	var bytes, ratios []float64
	for b.Loop() {
		empty, before := server.memory(b), warm()
		crowd := startChild(b, "idle", server.ready)
		bytes = append(bytes, (server.memory(b)-empty)/idleClients/1000)
		beside := warm()
		crowd.stop()
		ratios = append(ratios, 2*beside/(before+warm()))
	}
	report(b, "KB/client", bytes, 0, 100)
	report(b, "x-alone", ratios, 0.75, 0) // two shared cores measure 0.79 to 0.84
}

// BenchmarkRemoteTakeover measures from the kill of an owner, with a backlog of 1,000 messages, to the next confirm in another process.
func BenchmarkRemoteTakeover(b *testing.B) {
	var times []float64
	for b.Loop() {
		dir := tempDir(b)
		owner := startChild(b, "owner", dir)
		broker, err := remote.Share(b.Context(), bourse.Options{Dir: dir})
		w := on(b, broker, err)
		_, _, err = w.publishAsync(limit{messages: 1000})
		check(b, err)
		begin := time.Now()
		check(b, owner.Process.Kill())
		owner.stop()
		check(b, broker.Publish(w.ctx, w.message))
		times = append(times, time.Since(begin).Seconds()*1000)
		check(b, broker.Close())
	}
	report(b, "ms", times, 0, 300)
	b.ReportMetric(quantile(times, 1), "worst-ms")
}

// runAsChild does not return in a child process.
func runAsChild() {
	if role, argument, ok := strings.Cut(os.Getenv(roleVariable), " "); ok {
		if err := playRole(role, argument); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
}
