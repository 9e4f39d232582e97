package delay

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Relay forwards TCP connections on the loopback interface, and delays their data by one hop in each direction. It does not delay the
// TCP handshake. If a target does not listen, the relay accepts the connection and closes it.
type Relay struct {
	Addresses []string // a connection to Addresses[i] leads to the target i
	helper    *helper
}

type relayConfig struct {
	Hop     time.Duration
	Targets []netip.AddrPort
}

// StartRelay starts a relay for targets, which are IPv4 loopback addresses with a port.
func StartRelay(hop time.Duration, targets []string) (*Relay, error) {
	r := &Relay{}
	config := relayConfig{Hop: hop}
	var listeners []*os.File
	for _, target := range targets {
		parsed, err := netip.ParseAddrPort(target)
		if err != nil || !parsed.Addr().Is4() || !parsed.Addr().IsLoopback() {
			return nil, fmt.Errorf("delay each hop: %q is not an IPv4 loopback address with a port", target)
		}
		listener, address, err := listen()
		if err != nil {
			return nil, fmt.Errorf("delay each hop: %w", err)
		}
		defer listener.Close() // the helper gets a copy
		listeners = append(listeners, listener)
		config.Targets = append(config.Targets, parsed)
		r.Addresses = append(r.Addresses, address)
	}
	var err error
	r.helper, err = startHelper(relayKind, listeners...)
	if err == nil {
		err = r.helper.call(config, new(bool))
	}
	if err != nil {
		return nil, fmt.Errorf("delay each hop: %w", err)
	}
	return r, nil
}

func listen() (_ *os.File, address string, _ error) {
	l, err := net.ListenTCP("tcp4", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return nil, "", err
	}
	defer l.Close()
	file, err := l.File()
	return file, l.Addr().String(), err
}

// Close ends all connections. It returns an error if the relay had failed.
func (r *Relay) Close() error { return r.helper.stop() }

// forwarder is the state of a relay's helper.
type forwarder struct {
	relayConfig
	streams []*stream // the two directions of a connection are neighbours
}

// relay is the helper for the listeners of a Relay. Its only request is a relayConfig.
func relay(in *json.Decoder, out *json.Encoder) error {
	var f forwarder
	if err := in.Decode(&f.relayConfig); err != nil {
		return err
	}
	fds := []unix.PollFd{readable(inputFD)}
	for i := range f.Targets {
		if err := unix.SetNonblock(firstExtraFD+i, true); err != nil {
			return err
		}
		fds = append(fds, readable(firstExtraFD+i))
	}
	if err := out.Encode(true); err != nil {
		return err
	}
	fixed := len(fds)
	scratch := make([]byte, 256<<10)
	for {
		due := f.send()
		fds = fds[:fixed]
		for _, s := range f.streams {
			fds = append(fds, s.awaitsInput(), s.awaitsRoom())
		}
		if err := wait(fds, due); err != nil {
			return err
		}
		if fds[0].Revents != 0 {
			return io.EOF
		}
		for i, s := range f.streams {
			if fds[fixed+2*i].Revents != 0 {
				s.receive(scratch, f.Hop)
			}
		}
		for i, target := range f.Targets {
			if fds[1+i].Revents == 0 {
				continue
			}
			if err := f.accept(firstExtraFD+i, target); err != nil {
				return err
			}
		}
	}
}

// send forwards all data that is due, closes the connections that have ended, and returns when more data is due.
func (f *forwarder) send() time.Duration {
	next := never
	open := f.streams[:0]
	for i := 0; i < len(f.streams); i += 2 {
		there, back := f.streams[i], f.streams[i+1]
		next = min(next, there.send(), back.send())
		if there.done && back.done {
			_ = unix.Close(there.from) // nothing is left to send
			_ = unix.Close(there.to)
			continue
		}
		open = append(open, there, back)
	}
	f.streams = open
	return next
}

func (f *forwarder) accept(listener int, target netip.AddrPort) error {
	client, _, err := unix.Accept(listener)
	if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.ECONNABORTED) {
		return nil
	}
	if err != nil {
		return os.NewSyscallError("accept", err)
	}
	server, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0)
	if err != nil {
		return os.NewSyscallError("socket", err)
	}
	// On the loopback interface, connect returns at once.
	if unix.Connect(server, &unix.SockaddrInet4{Addr: target.Addr().As4(), Port: int(target.Port())}) != nil {
		return errors.Join(unix.Close(client), unix.Close(server))
	}
	for _, fd := range []int{client, server} {
		if err := errors.Join(unix.SetNonblock(fd, true), unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1)); err != nil {
			return err
		}
	}
	f.streams = append(f.streams, &stream{from: client, to: server}, &stream{from: server, to: client})
	return nil
}
