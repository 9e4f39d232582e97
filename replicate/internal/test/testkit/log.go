package testkit

import (
	"bytes"
	"log/slog"
	"strings"
	"sync"
)

// Log keeps the records of a logger.
type Log struct {
	mu   sync.Mutex
	text bytes.Buffer
}

// Write implements io.Writer.
func (w *Log) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.Write(b)
}

// Has reports whether a text was logged.
func (w *Log) Has(text string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.Contains(w.text.String(), text)
}

// Logger returns a logger that writes to w.
func (w *Log) Logger() *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }
