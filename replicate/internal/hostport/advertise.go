package hostport

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
)

// Advertised returns the address at which the other nodes reach this one, given Config.Advertise, Config.Listen and Config.Join.
func Advertised(advertise, listen string, join []string) (string, error) {
	if host, port, err := net.SplitHostPort(advertise); err == nil {
		return net.JoinHostPort(host, port), nil // a template for both families puts an IPv4 address into brackets too
	}
	if !IsChosen(advertise, listen) {
		return cmp.Or(advertise, listen), nil
	}
	_, port, _ := net.SplitHostPort(listen)
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	var targets []netip.Addr
	for _, address := range join {
		ips, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", Host(address)) // the name may appear only after the start
		targets = append(targets, ips...)
	}
	ip, err := ownAddress(targets, routeTo, interfaceAddresses(), len(join) == 0)
	return net.JoinHostPort(ip.String(), port), err
}

// IsChosen reports whether Advertised chooses one of the machine's IP addresses.
func IsChosen(advertise, listen string) bool {
	host, _, _ := net.SplitHostPort(listen)
	return advertise == "" && IsUnspecified(host)
}

// Successor returns what Advertised would choose now, if this machine no longer has the address that it has chosen before. Otherwise, and
// while the machine has no other address, it returns "".
func Successor(chosen, listen string, join []string) string {
	isOwn := func(address string) bool {
		parsed, _ := netip.ParseAddrPort(address) // an invalid address is not the machine's
		return slices.Contains(interfaceAddresses(), parsed.Addr())
	}
	if parsed, err := netip.ParseAddrPort(chosen); err != nil || !parsed.Addr().IsGlobalUnicast() || isOwn(chosen) {
		return ""
	}
	if now, err := Advertised("", listen, join); err == nil && now != chosen && isOwn(now) {
		return now
	}
	return ""
}

// ownAddress chooses the address of this machine from which it reaches the targets, or else its only address. alone says that Config.Join
// is empty.
func ownAddress(targets []netip.Addr, route func(netip.Addr) netip.Addr, own []netip.Addr, alone bool) (netip.Addr, error) {
	var local netip.Addr
	for _, target := range targets {
		switch from := route(target.Unmap()); {
		case from.IsLoopback():
			local = cmp.Or(local, from)
		case from.IsValid():
			return from, nil
		}
	}
	if local.IsValid() {
		return local, nil
	}
	if slices.ContainsFunc(own, netip.Addr.Is4) {
		own = slices.DeleteFunc(slices.Clone(own), netip.Addr.Is6)
	}
	switch {
	case len(own) == 1, alone && len(own) > 0: // any address will do: it restarts with Join before others must reach it
		return own[0], nil
	case alone:
		return netip.AddrFrom4([4]byte{127, 0, 0, 1}), nil
	}
	return local, engine.Invalid("Config.Advertise", "is needed: no name in Join resolves yet, and this machine has the addresses %v. "+
		"Set it to the host:port at which the other nodes reach this one", own)
}

// routeTo returns the address from which this machine would send to a target. Connecting a UDP socket sends nothing.
func routeTo(target netip.Addr) netip.Addr {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(target, 1)))
	if err != nil {
		return netip.Addr{}
	}
	defer func() { _ = conn.Close() }()
	from, _ := netip.ParseAddrPort(conn.LocalAddr().String())
	return from.Addr().Unmap()
}

func interfaceAddresses() (own []netip.Addr) {
	all, _ := net.InterfaceAddrs() // after an error the caller asks for Config.Advertise, as it does for several
	for _, address := range all {
		if prefix, err := netip.ParsePrefix(address.String()); err == nil && prefix.Addr().IsGlobalUnicast() {
			own = append(own, prefix.Addr())
		}
	}
	return own
}
