package logging

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// Goal: logging never blocks, whatever the handler does, and the handler gets every record that fits in the queue. Method: misbehaving
// handlers in synctest bubbles, where an endless wait fails at once and a second takes no real time.

// lines is a handler that keeps what it gets as text. Its calls of do come first.
type lines struct {
	mu   sync.Mutex // guards text
	text strings.Builder
	do   func(slog.Record)
	to   slog.Handler
}

func newLines(level slog.Leveler, do func(slog.Record)) *lines {
	l := &lines{do: do}
	l.to = slog.NewTextHandler(l, &slog.HandlerOptions{Level: level})
	return l
}

func (l *lines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *lines) Enabled(ctx context.Context, level slog.Level) bool { return l.to.Enabled(ctx, level) }
func (l *lines) WithAttrs(attrs []slog.Attr) slog.Handler           { return l.to.WithAttrs(attrs) }
func (l *lines) WithGroup(name string) slog.Handler                 { return l.to.WithGroup(name) }

func (l *lines) Handle(ctx context.Context, r slog.Record) error {
	l.do(r)
	return l.to.Handle(ctx, r)
}

// all returns what was logged since the last call, without times.
func (l *lines) all() (all []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for line := range strings.Lines(l.text.String()) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		all = append(all, rest)
	}
	l.text.Reset()
	return all
}

func TestRecordsArriveInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var times []time.Time
		user := newLines(slog.LevelDebug, func(r slog.Record) {
			times = append(times, r.Time)
			<-time.After(flushTimeout / 2)
		})
		l := Detach(slog.New(user))
		require.Same(t, l, Detach(l))
		start := time.Now()
		l.Debug("a", "n", 1)
		l.With("x", 2).WithGroup("g").With("y", 3).Info("b", "z", 4)
		l.Warn("c", "err", errors.New("bad"))
		require.Equal(t, start, time.Now(), "nobody waited")
		Flush(l)
		require.Equal(t, []string{"level=DEBUG msg=a n=1", "level=INFO msg=b x=2 g.y=3 g.z=4", "level=WARN msg=c err=bad"}, user.all())
		require.Equal(t, []time.Time{start, start}, times, "a record has the time at which it was logged")
		require.Zero(t, Dropped(l))
	})
}

func TestDiscarded(t *testing.T) {
	l := Detach(slog.New(slog.DiscardHandler))
	require.False(t, l.Enabled(t.Context(), slog.LevelError))
	require.Equal(t, slog.DiscardHandler, l.Handler())
	Flush(l)
	require.Zero(t, Dropped(l))
}

// The dropped records are consecutive, and a warning marks their place.
func TestOverflow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		held := make(chan struct{})
		user := newLines(nil, func(slog.Record) { <-held })
		l := Detach(slog.New(user))
		synctest.Wait() // it has said what it wants
		l.Info("0")
		synctest.Wait() // it is held with this one
		for i := 1; i <= maxQueued+77; i++ {
			l.Info(fmt.Sprint(i))
		}
		require.EqualValues(t, 77, Dropped(l))
		close(held)
		Flush(l)
		l.Info("later")
		Flush(l)
		all := user.all()
		require.Len(t, all, 1+maxQueued+2)
		for i, line := range all[:1+maxQueued] {
			require.Equal(t, fmt.Sprintf("level=INFO msg=%d", i), line)
		}
		require.Equal(t, []string{
			`level=WARN msg="log records are missing, since their handler is slower than they come" count=77`, "level=INFO msg=later",
		}, all[1+maxQueued:])
		require.EqualValues(t, 77, Dropped(l))
	})
}

// Disabled records do not fill the queue, and a handler that lowers its level gets the next record.
func TestDebugIsAskedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		held := make(chan struct{})
		var level slog.LevelVar
		user := newLines(&level, func(slog.Record) { <-held })
		l := Detach(slog.New(user))
		synctest.Wait()
		l.Info("held")
		for range 2 * maxQueued {
			l.Debug("unwanted")
		}
		close(held)
		synctest.Wait()
		require.Zero(t, Dropped(l))
		level.Set(slog.LevelDebug)
		l.Debug("wanted")
		l.Debug("this too")
		Flush(l)
		got := user.all()
		require.Equal(t, []string{"level=INFO msg=held", "level=DEBUG msg=wanted"}, got[:2])
	})
}

// valuer panics where a handler looks at it.
type valuer struct{}

func (valuer) LogValue() slog.Value { panic("no value") }

func TestHandlersThatFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		user := newLines(nil, func(r slog.Record) {
			switch r.Message {
			case "panic":
				panic(errors.New("no pipe"))
			case "exit":
				runtime.Goexit()
			}
		})
		l := Detach(slog.New(user))
		l.Info("a")
		l.Info("panic")
		l.Info("exit")
		l.Info("b", "v", valuer{})
		Flush(l)
		all := user.all()
		require.Len(t, all, 3)
		require.Equal(t, "level=INFO msg=a", all[0])
		require.Contains(t, all[1], `level=ERROR msg="the log handler panicked" err="no pipe" stack=`)
		require.Contains(t, all[1], "TestHandlersThatFail")
		require.Contains(t, all[2], "level=INFO msg=b v=") // slog itself has caught that
		require.EqualValues(t, 2, Dropped(l))

		always := Detach(slog.New(newLines(nil, func(slog.Record) { panic("always") })))
		always.Info("a")
		always.Info("b")
		Flush(always)
		require.EqualValues(t, 2+2, Dropped(always), "and two that were to tell of it")
	})
}

// unprintable makes package fmt panic, which recovers only once.
type unprintable struct{}

func (u unprintable) String() string { panic(u) }

func TestAPanicThatCannotBePrinted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := Detach(slog.New(newLines(nil, func(slog.Record) { panic(unprintable{}) })))
		l.Info("a")
		Flush(l)
		require.EqualValues(t, 2, Dropped(l), "the record, and the report of the panic")
	})
}

// Flush waits for a slow handler. For a stuck handler it waits briefly, and only once.
func TestFlushEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pause := flushTimeout / 2
		l := Detach(slog.New(newLines(nil, func(slog.Record) { <-time.After(pause) })))
		for range 6 {
			l.Info("slow")
		}
		start := time.Now()
		Flush(l)
		require.Equal(t, 6*pause, time.Since(start))
		for range 100 {
			l.Info("slow")
		}
		start = time.Now()
		Flush(l)
		require.Equal(t, maxFlushRounds*flushTimeout, time.Since(start))
		<-time.After(100 * pause) // a bubble ends with all that runs in it
	})
	synctest.Test(t, func(t *testing.T) {
		held := make(chan struct{})
		l := Detach(slog.New(newLines(nil, func(slog.Record) { <-held })))
		l.Info("a")
		synctest.Wait()
		start := time.Now()
		Flush(l)
		Flush(l)
		require.Equal(t, flushTimeout, time.Since(start))
		held <- struct{}{}
		l.Info("b")
		synctest.Wait()
		start = time.Now()
		Flush(l)
		require.Equal(t, flushTimeout, time.Since(start), "it had come back meanwhile")
		close(held)
	})
}
