package rafthost

import (
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"sync"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/logger"

	_ "github.com/boursemq/bourse/replicate/internal/stdlog/restore" // Dragonboat redirects package log when it is imported
)

// Dragonboat has one logger factory for the whole process, which can be set only once. So the factory that BridgeLogger sets logs to
// whatever bridgeTo points to.
var (
	bridgeOnce sync.Once
	bridgeTo   atomic.Pointer[slog.Logger]
)

// BridgeLogger makes Dragonboat log to l, unless the application has given Dragonboat a logger factory of its own.
func BridgeLogger(l *slog.Logger) {
	bridgeTo.Store(l)
	bridgeOnce.Do(func() {
		defer func() { _ = recover() }() // it panics if the application has set a factory, which then stays
		logger.SetLoggerFactory(func(pkg string) logger.ILogger { return bridged(pkg) })
	})
}

// bridged is the logger for one package of Dragonboat. It logs elections and the like at Debug, although Dragonboat
// calls them information or warnings.
type bridged string

func (b bridged) log(level slog.Level, format string, args []any) {
	l := bridgeTo.Load()
	if !l.Enabled(context.Background(), level) {
		return
	}
	l.Log(context.Background(), level, "raft library", "package", string(b), "text", fmt.Sprintf(format, args...))
}

func (b bridged) SetLevel(logger.LogLevel)            {}
func (b bridged) Debugf(format string, args ...any)   {}
func (b bridged) Infof(format string, args ...any)    { b.log(slog.LevelDebug, format, args) }
func (b bridged) Warningf(format string, args ...any) { b.log(slog.LevelDebug, format, args) }

// failedConnection matches the formats with which Dragonboat complains of one attempt to connect. Such an attempt fails in a healthy
// cluster too, as when a node that starts sends to its own address. A member that stays away is reported as the problem unreachable.
var failedConnection = regexp.MustCompile(`failed to (get a connection|get a job|connect) to %s`)

func (b bridged) Errorf(format string, args ...any) {
	level := slog.LevelWarn
	if b == "transport" && failedConnection.MatchString(format) {
		level = slog.LevelDebug
	}
	b.log(level, format, args)
}

func (b bridged) Panicf(format string, args ...any) {
	b.log(slog.LevelError, format, args)
	panic(fmt.Sprintf(format, args...)) // Dragonboat relies on it
}
