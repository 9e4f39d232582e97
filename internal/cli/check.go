package cli

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"

	"github.com/boursemq/bourse"
)

// warningLog is a slog.Handler that keeps the warnings of a log as text, one a line. The zero value is empty. It ignores
// errors of the log, since check finds these by reading all messages.
type warningLog struct {
	mu    sync.Mutex
	lines strings.Builder
}

func (n *warningLog) text() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.lines.String()
}

func (n *warningLog) Enabled(_ context.Context, level slog.Level) bool {
	return level == slog.LevelWarn
}

func (n *warningLog) Handle(_ context.Context, r slog.Record) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lines.WriteString("note: " + r.Message)
	r.Attrs(func(a slog.Attr) bool {
		_, _ = fmt.Fprintf(&n.lines, ", %s %v", a.Key, a.Value) // it cannot fail
		return true
	})
	n.lines.WriteByte('\n')
	return nil
}

func (n *warningLog) WithAttrs([]slog.Attr) slog.Handler { return n }
func (n *warningLog) WithGroup(string) slog.Handler      { return n }

var checkCommand = Command{
	Name: "check",
	Args: "DIR|URL",
	Does: "verifies every message, and reports corruption and any log tail truncated after a crash",
	More: "With the URL of serve -offsite, it checks a copy that it restores to a temporary directory. The server can keep running.\n",

	target:   targetFiles,
	direct:   onEachVHost(check),
	onBucket: checkBucket,
}

// check runs bourse check. It prints what was truncated from the log's tail, and then reads every message.
func check(ctx context.Context, dir string, out io.Writer) (int, error) {
	var told warningLog
	as := bourse.LocalOptions{ReadOnly: true, Logger: slog.New(&told)}
	status, err := openAtRest(ctx, dir, as, func(ctx context.Context, b *bourse.Broker) (int, error) {
		if _, err := io.WriteString(out, told.text()); err != nil {
			return exitError, err
		}
		return readAll(ctx, b, out)
	})
	return status, explainDirInUse(err)
}

func readAll(ctx context.Context, b *bourse.Broker, out io.Writer) (int, error) {
	messages, bad, size := 0, 0, int64(0)
	stats, err := b.StatsContext(ctx)
	if err != nil {
		return 0, err
	}
	queues := stats.Queues
	for _, q := range queues {
		for m, err := range b.Browse(ctx, q.Name, bourse.BrowseOptions{}) {
			switch {
			case err == nil:
				messages++
				size += int64(len(m.Body))
			case m == nil || noDescriptor(err):
				return exitError, err
			default:
				bad++
				if _, err := fmt.Fprintln(out, err); err != nil {
					return exitError, err
				}
			}
		}
	}
	_, err = fmt.Fprintf(out, "%d queues, %d messages with %d bytes of bodies, %d damaged\n", len(queues), messages, size, bad)
	if err != nil {
		return exitError, err
	}
	if bad > 0 {
		return exitCorrupt, nil
	}
	return exitOK, nil
}
