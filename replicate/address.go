package replicate

import (
	"fmt"
	"net"
	"strconv"

	"github.com/lni/dragonboat/v4/config"
)

// checkAddresses validates the addresses of the members.
func (c Config) checkAddresses() error {
	taken := map[string]uint64{}
	for id, addr := range c.Members {
		if id == 0 {
			return invalid("Members", "has a member 0")
		}
		if other, ok := taken[addr]; ok {
			return invalid("Members", "%d and %d have the same address %q", min(id, other), max(id, other), addr)
		}
		taken[addr] = id
		if err := checkAddress(addr); err != nil {
			return invalid("Members", "address %q of member %d: %v", addr, id, err)
		}
	}
	return nil
}

func checkAddress(addr string) error {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return err
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return fmt.Errorf("port %q is not between 1 and 65535", port)
	}
	if host == "" {
		return fmt.Errorf("no host")
	}
	if !config.IsValidAddress(addr) {
		return fmt.Errorf("want a host name or an IPv4 address, with a port")
	}
	return nil
}

func loopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// nameMembers tells the Raft library by which addresses it knows the members.
func (n *Node) nameMembers(*config.NodeHostConfig) error { return nil }

// libraryAddresses returns the address by which the Raft library knows each member. It never changes for a directory.
func (n *Node) libraryAddresses() map[uint64]string { return n.cfg.Members }
