package cli

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
)

// notes is a slog.Handler that keeps the warnings of a log as text, one a line. The zero value is empty. It ignores
// errors of the log, since check finds these by reading all messages.
type notes struct {
	mu    sync.Mutex
	lines strings.Builder
}

func (n *notes) text() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.lines.String()
}

func (n *notes) Enabled(_ context.Context, level slog.Level) bool { return level == slog.LevelWarn }

func (n *notes) Handle(_ context.Context, r slog.Record) error {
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

func (n *notes) WithAttrs([]slog.Attr) slog.Handler { return n }
func (n *notes) WithGroup(string) slog.Handler      { return n }
