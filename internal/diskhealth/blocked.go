package diskhealth

import "sync"

// blockage says whether the commands of a log wait for a bucket that does not answer. Unlike a hung disk that is no fault of the process,
// but it must not keep a worker from stopping either.
type blockage struct {
	mu      sync.Mutex // guards the fields below; leaf
	is      bool
	channel chan struct{} // closed while is is set; nil until it is needed
}

func (b *blockage) channelLocked() chan struct{} {
	if b.channel == nil {
		b.channel = make(chan struct{})
	}
	return b.channel
}

func (b *blockage) watch() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.channelLocked()
}

// SetBlocked says whether the log waits for a bucket. m must not be nil.
func (m *Meter) SetBlocked(blocked bool) {
	b := &m.blockage
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case blocked == b.is:
	case blocked:
		close(b.channelLocked())
	default:
		b.channel = nil
	}
	b.is = blocked
}

// UnlessBlocked is UnlessHung for a function that ends consumers. If the log is blocked before f has returned, the result is nil, and f
// goes on whenever the log does or fails.
func (m *Meter) UnlessBlocked(f func() error) error {
	if m == nil {
		return f()
	}
	return m.callUntil(m.blockage.watch(), f)
}
