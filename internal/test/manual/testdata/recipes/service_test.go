package main

// Goal: the recipes of the guide do what their pages say. Method: TestRecipes of package manual adds the quick start and the recipes to
// this package. Each test runs real workers in a synctest bubble, and compares what they have logged, and when.

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

const day = 24 * time.Hour

var (
	ann = User{Email: "ann"}
	bob = User{Email: "bob"}
)

// service is a broker with the queue of the quick start. It is also the handler of the default logger.
type service struct {
	slog.Handler
	t        *testing.T
	b        *bourse.Broker
	logTakes time.Duration // makes the handler of the quick start slow
	start    time.Time     // midnight UTC on 1 January 2000

	mu    sync.Mutex // guards lines
	lines []string
}

func withService(t *testing.T, test func(ctx context.Context, t *testing.T, s *service)) {
	synctest.Test(t, func(t *testing.T) {
		s := &service{Handler: slog.DiscardHandler, t: t, start: time.Now()}
		slog.SetDefault(slog.New(s))
		s.open("")
		t.Cleanup(func() { require.NoError(t, s.b.Shutdown(context.Background())) })
		s.declare(mailQueue())
		test(t.Context(), t, s)
	})
}

func (s *service) open(dir string) {
	s.b = must(bourse.NewBroker(s.t.Context(), bourse.Options{Dir: dir, InMemory: dir == "", Logger: slog.New(slog.DiscardHandler)}))
}

func (s *service) Enabled(context.Context, slog.Level) bool { return true }

func (s *service) Handle(_ context.Context, r slog.Record) error {
	time.Sleep(s.logTakes)
	line := fmt.Sprint(r.Time.Sub(s.start), " ", r.Message)
	for a := range r.Attrs {
		line += " " + a.String()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lines = append(s.lines, line)
	return nil
}

// logAfter lets d pass, and returns the lines that were logged since its last call.
func (s *service) logAfter(d time.Duration) string {
	time.Sleep(d)
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	text := strings.Join(s.lines, "; ")
	s.lines = nil
	return text
}

func (s *service) declare(ds ...bourse.Declaration) {
	must(s.b.Reconcile(s.t.Context(), bourse.ReconcileOptions{}, ds...))
}

func (s *service) serve(h bourse.Handler) {
	must(s.b.StartWork(s.t.Context(), "mail", h, bourse.WorkOptions{}))
}

func (s *service) stats(queue string) bourse.QueueStats {
	synctest.Wait()
	return must(s.b.QueueStatsContext(s.t.Context(), queue))
}

// background runs f, which must not end before the test does.
func (s *service) background(f func() error) {
	go func() {
		if err := f(); s.t.Context().Err() == nil {
			s.t.Errorf("the recipe has ended early: %v", err)
		}
	}()
	synctest.Wait()
}

// jobsThen runs the Mux of the quick start, takes some time, and returns err.
func jobsThen(takes time.Duration, err error) bourse.Handler {
	return func(ctx context.Context, d *bourse.Delivery) error {
		if err := jobs(ctx, d); err != nil {
			return err
		}
		time.Sleep(takes)
		return err
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
