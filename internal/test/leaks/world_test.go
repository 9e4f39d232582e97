package leaks_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/storage"
)

// The marks, all of which belong to the queue payroll. A list of marks is a string with spaces.
const (
	// messageMarks need the permission to consume.
	messageMarks = "body header group parked delayed step-args schedule-body schedule-header schedule-group routed-schedule"
	// outcomeMarks are also for a publisher, who follows its jobs with Status and Wait.
	outcomeMarks = "result error progress journal large-journal signal step-result step-error step-retry"
	allMarks     = messageMarks + " " + outcomeMarks
)

// mark returns the text of a mark. The dashes keep its name whole in any alignment of base64.
func mark(name string) string { return "----mark." + name + ".end----" }

// marksIn returns the marks in some output, whether they are plain, in hexadecimal or in base64.
func marksIn(output []byte) (found []string) {
	for name := range strings.FieldsSeq(allMarks) {
		text := []byte(mark(name))
		has := bytes.Contains(output, text) || bytes.Contains(output, hex.AppendEncode(nil, text))
		for skip := range 3 {
			whole := text[skip : len(text)-(len(text)-skip)%3]
			has = has || bytes.Contains(output, base64.StdEncoding.AppendEncode(nil, whole))
		}
		if has {
			found = append(found, name)
		}
	}
	return found
}

// recorder collects output from several goroutines.
type recorder struct {
	mu  sync.Mutex
	all []byte
}

func (r *recorder) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.all = append(r.all, p...)
	return len(p), nil
}

func (r *recorder) take() []byte {
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	all := r.all
	r.all = nil
	return all
}

// world is a broker with marked content, as one caller meets it.
type world struct {
	*testing.T
	ctx    context.Context
	host   *bourse.Broker
	caller caller
	log    *slog.Logger

	logged recorder
	seen   recorder // all that the caller has received
	sent   recorder // what its client of package remote has sent
}

var (
	payroll = bourse.Queue{
		Name: "payroll", MaxRetries: 9, Retry: bourse.Backoff{Min: 24 * time.Hour, Max: 24 * time.Hour},
		Status:  bourse.StatusMemory{Window: 24 * time.Hour, List: true}, //nolint:staticcheck // Finished is a way to read
		History: bourse.History{Window: 24 * time.Hour},
	}
	daily = bourse.Schedule{Name: "payroll.daily", Every: 24 * time.Hour, Message: bourse.Message{
		RoutingKey: "payroll", GroupID: mark("schedule-group"), Priority: 1,
		Headers: map[string]any{"h": mark("schedule-header")}, Body: []byte(mark("schedule-body")),
	}}
	routed = bourse.Schedule{Name: "routed", Every: 24 * time.Hour, Message: bourse.Message{
		Exchange: "payroll.in", Body: []byte(mark("routed-schedule")),
	}}
	delayQueue = bourse.DelayQueueName("later")
)

// inWorld calls f in a new world. The queue payroll has these jobs:
//
//   - "done" has a result, and "dead" is parked.
//   - "retrying" waits for its retry, and blocks its group. "ready" has failed once too, and is the first to be delivered.
//   - In the flow "running", one step is done, one is dead and one waits for its retry. Another one is ready in the queue "open.steps".
//   - The flow "failed" has ended, and had a step in that queue too.
func inWorld(t *testing.T, c caller, f func(w *world)) {
	t.Run("", func(t *testing.T) { runWorld(t, c, f) }) // a failed bubble ends its test, which would hide further leaks
}

func runWorld(t *testing.T, c caller, f func(w *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{T: t, ctx: t.Context(), caller: c}
		w.log = slog.New(slog.NewTextHandler(&w.logged, &slog.HandlerOptions{Level: slog.LevelDebug}))
		disk, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: new(storage.MemFS), SegmentBytes: 64 << 10})
		require.NoError(t, err)
		w.host = brokertest.Open(t, bourse.Options{Engine: disk, Logger: w.log}, payroll, daily, routed,
			bourse.Queue{Name: "open"}, bourse.Queue{Name: "open.steps"},
			bourse.Exchange{Name: "payroll.in", Kind: bourse.Fanout}, bourse.Binding{Exchange: "payroll.in", Queue: "payroll"},
			bourse.Exchange{Name: "open.in", Kind: bourse.Fanout}, bourse.Binding{Exchange: "open.in", Queue: "open"},
			bourse.Exchange{Name: "later", Kind: bourse.Fanout, Delayed: true}, bourse.Binding{Exchange: "later", Queue: "payroll"})
		w.addFlows()
		w.addJobs()
		f(w)
	})
}

// awaitProblems lets time pass until the statistics report the failing jobs.
func awaitProblems() { brokertest.Elapse(11 * time.Minute) }

func markedMessage(id string) bourse.Message {
	return bourse.Message{RoutingKey: "payroll", ID: id, Headers: map[string]any{"h": mark("header")}, Body: []byte(mark("body"))}
}

func (w *world) publish(m bourse.Message) { require.NoError(w, w.host.Publish(w.ctx, m)) }

// work runs the next job of payroll.
func (w *world) work(h bourse.Handler) {
	_ = w.host.WorkOne(w.ctx, "payroll", h, bourse.WorkOptions{}) // it returns the error of h
	synctest.Wait()
}

func succeeds(result string) bourse.Handler {
	return func(_ context.Context, d *bourse.Delivery) error {
		return d.SetResult([]byte(`"` + mark(result) + `"`))
	}
}

func dies(note string) bourse.Handler {
	return func(_ context.Context, d *bourse.Delivery) error { return d.Reject(mark(note)) }
}

// failsDurably reads or writes a journal and a progress, and fails.
func failsDurably(ctx context.Context, d *bourse.Delivery) error {
	return durable.Handler(func(ctx context.Context, r *durable.Run, _ struct{}) error {
		_, small := durable.Step(ctx, r, "small", func(context.Context) (string, error) { return mark("journal"), nil })
		_, large := durable.Step(ctx, r, "large", func(context.Context) (string, error) {
			return mark("large-journal") + hex.EncodeToString(brokertest.Noise(1, 3000)), nil
		})
		_, read := d.Progress(ctx)
		saved := d.SaveProgress(ctx, bourse.Progress{Checkpoint: []byte(mark("progress"))})
		return errors.Join(errors.New(mark("error")), small, large, read, saved)
	})(ctx, struct{}{}, d)
}

func (w *world) addFlows() {
	secret := bourse.Kind[string]{Name: "pay", Queue: "payroll"}
	open := flow.NewStep("open", bourse.Kind[string]{Name: "mail", Queue: "open.steps"}, "", "done")
	step := func(name string) flow.Step { return flow.NewStep(name, secret, mark("step-args")) }
	start := func(f flow.Flow) {
		_, err := flow.Start(w.ctx, w.host, f)
		require.NoError(w, err)
	}
	start(flow.Flow{ID: "failed", OnDead: flow.CancelRest, Steps: []flow.Step{step("done"), open}})
	w.work(dies("step-error"))
	start(flow.Flow{ID: "running", Steps: []flow.Step{step("done"), step("dead"), step("retrying"), open}})
	for range 3 {
		w.work(func(ctx context.Context, d *bourse.Delivery) error {
			switch d.ID {
			case "running/done":
				return succeeds("step-result")(ctx, d)
			case "running/dead":
				return dies("step-error")(ctx, d)
			}
			return errors.New(mark("step-retry"))
		})
	}
}

func (w *world) addJobs() {
	w.publish(markedMessage("done"))
	w.work(succeeds("result"))
	w.publish(bourse.Message{RoutingKey: "payroll", ID: "dead", Body: []byte(mark("parked"))})
	w.work(dies("error"))
	grouped := markedMessage("retrying")
	grouped.GroupID = mark("group")
	for _, m := range []bourse.Message{grouped, markedMessage("ready")} {
		w.publish(m)
		w.work(failsDurably)
		require.NoError(w, durable.Signal(w.ctx, w.host, "payroll", m.ID, "go", mark("signal")))
	}
	require.NoError(w, w.host.Promote(w.ctx, w.locate("payroll", "ready")))
	grouped.ID = "blocked"
	w.publish(grouped)
	w.publish(bourse.Message{Exchange: "later", Headers: map[string]any{"x-delay": 86_400_000}, Body: []byte(mark("delayed"))})
}

// locate returns the place of a message, which a caller could guess.
func (w *world) locate(queue, id string) bourse.Locator {
	m, err := inspect.Find(w.ctx, w.host, queue, id)
	require.NoError(w, err)
	return m.Locator
}

// socketPipes passes for a Unix socket, so that the bytes on its connections are not encrypted.
type socketPipes struct{ *remotetest.Pipes }

func (socketPipes) Addr() net.Addr { return &net.UnixAddr{Net: "unix", Name: "pipes"} }

func (p socketPipes) Accept() (net.Conn, error) {
	conn, err := p.Pipes.Accept()
	if err != nil {
		return nil, err
	}
	return socketConn{conn}, nil
}

type socketConn struct{ net.Conn }

func (socketConn) RemoteAddr() net.Addr { return socketPipes{}.Addr() }

// tappedConn records what passes through a connection.
type tappedConn struct {
	net.Conn
	received, sent *recorder
}

func (c tappedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	_, _ = c.received.Write(p[:n])
	return n, err
}

func (c tappedConn) Write(p []byte) (int, error) {
	_, _ = c.sent.Write(p)
	return c.Conn.Write(p)
}

// dial returns a client with the permissions of the caller. A client is not trusted to hide anything, so every byte for it is recorded.
func (w *world) dial(received *recorder) *bourse.Broker {
	server, err := remote.NewServer(w.host, remote.ServerOptions{Authorize: func(a remote.Access) bool {
		return a.Action == remote.Connect || w.caller.may(a.Action, a.Queue+a.Exchange+a.Schedule)
	}})
	require.NoError(w, err)
	pipes := socketPipes{remotetest.NewPipes()}
	go func() { _ = server.Serve(pipes) }() // ends when the host closes
	client, err := remote.Dial(w.ctx, "unix:pipes", remote.Options{
		Logger: slog.New(slog.NewTextHandler(received, nil)),
		Dialer: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := pipes.Dial(ctx, network, address)
			return tappedConn{Conn: conn, received: received, sent: &w.sent}, err
		},
	})
	require.NoError(w, err)
	w.Cleanup(func() { require.NoError(w, client.Close()) })
	return client
}
