package storage

// Compaction on request. In the background the compactor tolerates some garbage, so that it does not slow down other work. Log.Shrink
// compacts that garbage too, once, and makes the next Close remove the preallocated files.

// shrinkShare makes Shrink compact a segment if at least an eighth of it is garbage. With less garbage, more than seven bytes would be
// copied for each byte freed, and the garbage could be a mere rounding error of the size classes.
const shrinkShare = 8

// shrinkRequest asks the compactor's goroutine to evacuate segments.
type shrinkRequest struct {
	rotate bool          // call leaveOldFiles instead
	list   []*segment    // the remaining segments; the compactor removes those that it has finished
	err    error         // why the compactor stopped early; nil if it stopped for a checkpoint
	done   chan struct{} // closed by the compactor when list and err are set
}

// submit waits until the compactor's goroutine has served a request, and returns its error.
func (c *compactor) submit(request *shrinkRequest) error {
	request.err = nil
	request.done = make(chan struct{})
	select {
	case c.shrinks <- request:
		<-request.done
		return request.err
	case <-c.background.stopped():
		return ErrClosed
	}
}

// shrink evacuates segments, and calls checkpoint in between and at the end. It runs on the goroutine of the caller of Log.Shrink or
// Log.Scrub.
func (c *compactor) shrink(list []*segment, checkpoint func() error) error {
	request := shrinkRequest{list: list}
	for {
		moved := c.moved.Load()
		// On a full disk, a checkpoint may make room for more copies, provided that this round has moved anything.
		if err := c.submit(&request); err != nil && (!isFull(err) || c.moved.Load() == moved) {
			return err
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
	if request.rotate {
		request.err = c.leaveOldFiles()
		return
	}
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
