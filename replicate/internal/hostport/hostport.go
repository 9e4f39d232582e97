package hostport

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
)

// Check validates an address that nodes dial.
func Check(addr string) error {
	host, err := Split(addr)
	if err != nil {
		return err
	}
	if host == "" {
		return errors.New("no host; to listen on all interfaces, set Config.Listen")
	}
	return CheckHost(host)
}

// Split returns the host of an address with a valid port.
func Split(addr string) (host string, _ error) {
	if strings.Contains(addr, "://") {
		return "", errors.New("want host:port, not a URL")
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil && strings.Count(addr, ":") > 1 {
		return "", errors.New("want host:port, with an IPv6 address in brackets as in [2001:db8::1]:7000")
	}
	if err != nil {
		return "", err
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return "", fmt.Errorf("port %q is not between 1 and 65535", port)
	}
	return host, nil
}

// CheckHost accepts IP addresses and DNS names. Underscores are not in the standard for host names, but Docker Compose makes such names.
func CheckHost(host string) error {
	if len(host) > 254 {
		return errors.New("the host is longer than 254 bytes")
	}
	if IsIP(host) {
		return nil
	}
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"
	for label := range strings.SplitSeq(strings.TrimSuffix(host, "."), ".") {
		if label == "" || len(label) > 63 || strings.Trim(label, allowed) != "" || strings.Trim(label, "-") != label {
			return fmt.Errorf("%q is neither an IP address nor a DNS name of letters, digits, hyphens and underscores", host)
		}
	}
	if strings.Count(host, ".") == 3 && strings.Trim(host, "0123456789.") == "" { // the node would wait for it to appear in DNS
		return fmt.Errorf("%q is not a valid IPv4 address", host)
	}
	return nil
}

// IsIP reports whether a host is an IP address, and not a name.
func IsIP(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil
}

// Canonical returns the same text for all spellings of a valid address.
func Canonical(addr string) string {
	if ip, err := netip.ParseAddrPort(addr); err == nil {
		return netip.AddrPortFrom(ip.Addr().Unmap(), ip.Port()).String()
	}
	return strings.ToLower(addr)
}

// IsLoopback reports whether a host is "localhost" or a loopback address. It does not resolve names.
func IsLoopback(host string) bool {
	ip, err := netip.ParseAddr(host)
	return strings.EqualFold(strings.TrimSuffix(host, "."), "localhost") || err == nil && ip.IsLoopback()
}

// Host returns the host of an address, or "" if the address is malformed.
func Host(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return host
}

// IsUnspecified reports whether a host stands for all interfaces.
func IsUnspecified(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "" || err == nil && ip.IsUnspecified()
}
