package replicate

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"
)

// listen accepts connections on each IPv4 address of the node.
func (t *transport) listen() error {
	if t.cfg.secure() {
		if err := t.checkCredentials(); err != nil {
			return err
		}
		t.serving.Go(t.watchCredentials) // until Close, which waits for it
	}
	host, port, err := net.SplitHostPort(t.cfg.RaftAddress)
	if err != nil {
		return err
	}
	ips, err := net.DefaultResolver.LookupNetIP(t.over, "ip4", host)
	if err != nil {
		return &net.OpError{Op: "listen", Net: "tcp", Err: err}
	}
	slices.SortFunc(ips, netip.Addr.Compare)
	for _, ip := range slices.Compact(ips) {
		l, err := net.Listen("tcp", net.JoinHostPort(ip.Unmap().String(), port))
		if err != nil {
			return err
		}
		t.listeners = append(t.listeners, l)
		t.serving.Go(func() { t.accept(l) }) // until Close, which waits for it
	}
	return nil
}

func (t *transport) accept(l net.Listener) {
	for t.over.Err() == nil {
		raw, err := l.Accept()
		if err == nil {
			t.strangers.enter(raw, mostStrangers)
			t.serving.Go(func() { t.serve(raw) }) // ends with the connection; Close waits for it
			continue
		}
		if errors.Is(err, net.ErrClosed) {
			return
		}
		select { // the process may be out of descriptors
		case <-time.After(t.rtt()):
			t.warn("no connection can be accepted", "err", err)
		case <-t.over.Done():
		}
	}
}
