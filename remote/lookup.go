package remote

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	lookupTimeout = 5 * time.Second
	// lookupGrace is how long a client that has addresses to try waits for a lookup.
	lookupGrace = 250 * time.Millisecond
)

type lookupFunc func(ctx context.Context, host string) ([]string, error)

// addressBook resolves the host names of a client's servers, and keeps their last addresses for when DNS is down or slow. A lookup runs in
// the background, so one that is too late for its attempt serves the next.
type addressBook struct {
	lookup lookupFunc // fixed, like ctx and cancel
	ctx    context.Context
	cancel context.CancelFunc // ends the lookups

	mu      sync.Mutex // guards the fields below; leaf lock
	hosts   map[string]*hostEntry
	changed chan struct{} // closed and replaced when a lookup ends
}

// hostEntry is what is known about one host.
type hostEntry struct {
	addresses []string  // from the last lookup that has succeeded
	err       error     // of the last lookup
	since     time.Time // when the running lookup began; zero if there is none
}

func newAddressBook(lookup lookupFunc) *addressBook {
	b := &addressBook{lookup: lookup, hosts: map[string]*hostEntry{}, changed: make(chan struct{})}
	b.ctx, b.cancel = context.WithCancel(context.Background())
	return b
}

func (b *addressBook) close() error {
	b.cancel()
	return nil
}

// resolve looks up all hosts side by side, and returns an entry for each. It waits until all lookups have ended, or for lookupGrace if
// any host has addresses. The error is that of ctx.
func (b *addressBook) resolve(ctx context.Context, hosts []string) ([]hostEntry, error) {
	b.start(hosts)
	for {
		entries, changed := b.read(hosts)
		var newest time.Time
		for _, e := range entries {
			if e.since.After(newest) {
				newest = e.since
			}
		}
		usable := slices.ContainsFunc(entries, func(e hostEntry) bool { return len(e.addresses) > 0 })
		left := time.Until(newest.Add(lookupGrace))
		if newest.IsZero() || usable && left <= 0 {
			return entries, nil
		}
		var late <-chan time.Time
		if usable {
			late = time.After(left)
		}
		select {
		case <-changed:
		case <-late:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// start begins a lookup for each name that has none running.
func (b *addressBook) start(hosts []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, host := range hosts {
		e := b.hosts[host]
		if e == nil {
			e = new(hostEntry)
			b.hosts[host] = e
		}
		if _, err := netip.ParseAddr(host); err == nil || host == "" || b.lookup == nil {
			e.addresses = []string{host}
		} else if e.since.IsZero() {
			e.since = time.Now()
			go b.refresh(host, e) // ends within lookupTimeout, or with close; nothing waits for it
		}
	}
}

func (b *addressBook) refresh(host string, e *hostEntry) {
	ctx, cancel := context.WithTimeout(b.ctx, lookupTimeout)
	defer cancel()
	addresses, err := b.lookup(ctx, host)
	if err == nil && len(addresses) == 0 {
		err = &net.DNSError{Err: "no addresses", Name: host}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if err == nil {
		e.addresses = addresses
	}
	e.err = err
	e.since = time.Time{}
	close(b.changed)
	b.changed = make(chan struct{})
}

func (b *addressBook) read(hosts []string) (entries []hostEntry, changed <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, host := range hosts {
		entries = append(entries, *b.hosts[host])
	}
	return entries, b.changed
}
