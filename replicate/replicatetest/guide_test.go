package replicatetest_test

// Goal: the recipes in docs/guide/testing.md work. Method: they stand here word for word, which TestRecipes in the root module checks.

import (
	"context"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate/replicatetest"
)

func TestJobOutlivesItsNode(t *testing.T) {
	cluster := replicatetest.New(t, 3, bourse.Options{})
	if err := cluster.Broker(0).Declare(t.Context(), bourse.JobQueue("mail")); err != nil {
		t.Fatal(err)
	}
	if _, err := cluster.Broker(0).Enqueue(t.Context(), "mail", bourse.Message{Body: []byte("hello")}); err != nil {
		t.Fatal(err)
	}

	cluster.Stop(0)
	sub, err := cluster.Broker(1).Subscribe(t.Context(), "mail", bourse.SubscribeOptions{})
	if err != nil {
		t.Fatal(err)
	}
	d, err := sub.Next(t.Context())
	if err != nil || string(d.Body) != "hello" {
		t.Fatalf("want the job on another node; got %v, %v", d, err)
	}

	cluster.Restart(0)
	if err := d.AckSync(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func TestJobOutlivesACrash(t *testing.T) {
	t.Parallel()
	cluster := replicatetest.New(t, 3, bourse.Options{})
	handler := startHangingJob(t, cluster.Broker(0))

	cluster.Kill(0)
	<-handler.Done()
	sub, err := cluster.Broker(1).Subscribe(t.Context(), "mail", bourse.SubscribeOptions{})
	if err != nil {
		t.Fatal(err)
	}
	d, err := sub.Next(t.Context())
	if err != nil || d.Failures != 1 {
		t.Fatalf("want the job on another node, with one failure; got %v, %v", d, err)
	}
	cluster.Restart(0)
}

func TestHandlerStopsWhenCutOff(t *testing.T) {
	t.Parallel()
	cluster := replicatetest.New(t, 3, bourse.Options{})
	handler := startHangingJob(t, cluster.Broker(0))

	cluster.Cut(0)
	<-handler.Done()
	brief, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if _, err := cluster.Broker(0).Enqueue(brief, "mail", bourse.Message{}); err == nil {
		t.Fatal("want no confirm from a node that is cut off")
	}

	cluster.Heal(0)
	if _, err := cluster.Broker(0).Enqueue(t.Context(), "mail", bourse.Message{}); err != nil {
		t.Fatal(err)
	}
}

// startHangingJob returns the context of a handler that runs until that context ends.
func startHangingJob(t *testing.T, b *bourse.Broker) context.Context {
	if err := b.Declare(t.Context(), bourse.JobQueue("mail")); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Enqueue(t.Context(), "mail", bourse.Message{}); err != nil {
		t.Fatal(err)
	}
	running := make(chan context.Context, 10)
	hang := func(ctx context.Context, _ *bourse.Delivery) error {
		running <- ctx
		<-ctx.Done()
		return ctx.Err()
	}
	if _, err := b.StartWork(t.Context(), "mail", hang, bourse.WorkOptions{}); err != nil {
		t.Fatal(err)
	}
	return <-running
}

func BenchmarkEnqueue(b *testing.B) {
	broker := replicatetest.New(b, 3, bourse.Options{}).Broker(0)
	if err := broker.Declare(b.Context(), bourse.JobQueue("mail")); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		if _, err := broker.Enqueue(b.Context(), "mail", bourse.Message{Body: []byte("hello")}); err != nil {
			b.Fatal(err)
		}
	}
}

func TestTheBenchmarkRuns(t *testing.T) {
	testenv.NotQuick(t)
	t.Parallel()
	if testing.Benchmark(BenchmarkEnqueue).N == 0 {
		t.Fatal("BenchmarkEnqueue has failed; run it with -bench to see why")
	}
}
