package storage

// Compaction on request. In the background the compactor tolerates some garbage, so that it does not slow down other work. Log.Shrink
// compacts that garbage too, once, and makes the next Close remove the preallocated files.

// shrinkShare makes Shrink compact a segment if at least an eighth of it is garbage. With less garbage, more than seven bytes would be
// copied for each byte freed, and the garbage could be a mere rounding error of the size classes.
const shrinkShare = 8

// shrinkRequest asks the compactor's goroutine to evacuate segments.
type shrinkRequest struct {
	list []*segment    // the remaining segments; the compactor removes those that it has finished
	err  error         // why the compactor stopped early; nil if it stopped for a checkpoint
	done chan struct{} // closed by the compactor when list and err are set
}

// shrink evacuates all segments with enough garbage, and calls checkpoint in between and at the end. It runs on the goroutine of the
// caller of Log.Shrink.
func (c *compactor) shrink(checkpoint func() error) error {
	request := shrinkRequest{list: c.segments.withGarbage(shrinkShare)}
	for {
		moved := c.moved.Load()
		request.err = nil
		request.done = make(chan struct{})
		select {
		case c.shrinks <- &request:
			<-request.done
		case <-c.background.stopped():
			return ErrClosed
		}
		// On a full disk, a checkpoint may make room for more copies, provided that this round has moved anything.
		if request.err != nil && (!isFull(request.err) || c.moved.Load() == moved) {
			return request.err
		}
		if err := checkpoint(); err != nil {
			return err
		}
		if len(request.list) == 0 {
			return nil
		}
	}
}

// serveShrink evacuates segments until none is left or a checkpoint is due. It runs on the compactor's goroutine.
func (c *compactor) serveShrink(request *shrinkRequest) {
	defer close(request.done)
	for ; len(request.list) > 0; request.list = request.list[1:] {
		if u, _ := c.reclaimer.measure(); c.reclaimer.awaitsCheckpoint(u) {
			return
		}
		s := request.list[0]
		if s.live.Load() == 0 || s.unreadable.Load() != nil || c.segments.get(s.number) != s {
			continue
		}
		request.err = c.evacuate(s, true)
		if request.err != nil {
			return
		}
	}
}
