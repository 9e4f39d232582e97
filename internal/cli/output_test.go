package cli

import (
	"slices"
	"testing"
)

// writes records each call of Write.
type writes []string

func (w *writes) Write(p []byte) (int, error) {
	*w = append(*w, string(p))
	return len(p), nil
}

// The log of a server often goes to the same pipe as its table of addresses, which scripts read.
func TestTableIsOneWrite(t *testing.T) {
	var got writes
	table := newTable(&got)
	table.row("clients:", "127.0.0.1:1")
	table.row("web UI:", "off")
	if err := table.flush(); err != nil {
		t.Fatal(err)
	}
	if want := []string{"clients:  127.0.0.1:1\nweb UI:   off\n"}; !slices.Equal(got, want) {
		t.Errorf("got the writes %q, want %q", got, want)
	}
}
