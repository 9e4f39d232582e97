package replicate

import (
	"bytes"
	"log/slog"
	"strings"
	"sync"
)

// wireLog keeps the records of a logger.
type wireLog struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (w *wireLog) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.Write(b)
}

func (w *wireLog) has(text string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.Contains(w.text.String(), text)
}

func (w *wireLog) logger() *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }
