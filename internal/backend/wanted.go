package backend

import "context"

// Wanted names the only messages that the caller of a Browse needs: those with one of IDs, or without IDs those with one of Numbers. The
// zero value names all. It is a hint that saves reading the others, and the caller must still check what it gets: a short queue, a broker
// without room for an index, and a server or node of a4fbc666 return all messages.
type Wanted struct {
	IDs     []string
	Numbers []uint64 // in any shard
}

// MaxWanted is how many messages of a queue one page can look up. With more IDs or numbers, or more messages that have the IDs, the queue
// is scanned.
const MaxWanted = 1024

// Narrows reports whether w can save a scan.
func (w Wanted) Narrows() bool {
	n := len(w.IDs) + len(w.Numbers)
	return n > 0 && n <= MaxWanted
}

type wantedKey struct{}

// WithWanted returns the context for a bourse.Broker.Browse or Replay whose caller needs only some messages.
func WithWanted(ctx context.Context, w Wanted) context.Context {
	if !w.Narrows() {
		return ctx
	}
	return context.WithValue(ctx, wantedKey{}, w)
}

// WantedIn returns what WithWanted has put into ctx.
func WantedIn(ctx context.Context) Wanted {
	w, _ := ctx.Value(wantedKey{}).(Wanted)
	return w
}
