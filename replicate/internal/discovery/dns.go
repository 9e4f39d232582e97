package discovery

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"

	"github.com/boursemq/bourse/replicate/internal/hostport"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// callAll calls every address that an entry of Join stands for. It is enough if all IPv4 or all IPv6 addresses answer, since a name may
// have both for a node that listens on one.
func (f *Finder) callAll(entry string, try func(address string) func() error) error {
	host, port, _ := net.SplitHostPort(entry)
	families := map[bool][]string{true: {entry}}
	if !hostport.IsIP(host) {
		ips, err := f.env.Transport.Resolve(host)
		clear(families)
		if len(ips) == 0 {
			return fmt.Errorf("%s does not resolve (%w)", entry, cmp.Or(err, errors.New("no address")))
		}
		for _, ip := range ips[:min(len(ips), transport.MaxSightings)] {
			ip = ip.Unmap()
			families[ip.Is4()] = append(families[ip.Is4()], net.JoinHostPort(ip.String(), port))
		}
	}
	var calls sync.WaitGroup
	for _, address := range slices.Concat(families[true], families[false]) {
		calls.Go(func() { _ = try(address)() }) // the result is read below
	}
	calls.Wait()
	var failure error
	for _, family := range [][]string{families[false], families[true]} {
		if i := slices.IndexFunc(family, func(address string) bool { return try(address)() != nil }); i >= 0 {
			failure = fmt.Errorf("%s does not answer as a node of this cluster (%w)", family[i], try(family[i])())
		} else if len(family) > 0 {
			return nil
		}
	}
	return failure
}
