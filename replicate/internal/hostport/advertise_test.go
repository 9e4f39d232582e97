package hostport

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/boursemq/bourse"
)

func TestOwnAddress(t *testing.T) {
	parse := func(list string) (all []netip.Addr) {
		for text := range strings.FieldsSeq(list) {
			all = append(all, netip.MustParseAddr(text))
		}
		return all
	}
	routes := map[netip.Addr]netip.Addr{}
	for to, from := range map[string]string{"192.0.2.9": "192.0.2.1", "2001:db8::9": "2001:db8::1", "127.0.0.2": "127.0.0.1"} {
		routes[netip.MustParseAddr(to)] = netip.MustParseAddr(from)
	}
	const two = "198.51.100.1 192.0.2.1"
	for name, c := range map[string]struct {
		targets, own string
		alone        bool
		want         string // "": Advertise is needed
	}{
		"the route decides":          {targets: "192.0.2.9", own: two, want: "192.0.2.1"},
		"a mapped target":            {targets: "::ffff:192.0.2.9", own: two, want: "192.0.2.1"},
		"an IPv6 target":             {targets: "2001:db8::9", own: two, want: "2001:db8::1"},
		"a target without a route":   {targets: "203.0.113.9 192.0.2.9", own: two, want: "192.0.2.1"},
		"loopback comes last":        {targets: "127.0.0.2 192.0.2.9", own: two, want: "192.0.2.1"},
		"only loopback targets":      {targets: "127.0.0.2", own: "192.0.2.1", want: "127.0.0.1"},
		"the only address":           {own: "192.0.2.1", want: "192.0.2.1"},
		"the only IPv4 address":      {own: "2001:db8::1 192.0.2.1", want: "192.0.2.1"},
		"the only IPv6 address":      {own: "2001:db8::1", want: "2001:db8::1"},
		"several addresses":          {targets: "203.0.113.9", own: two},
		"no address":                 {},
		"alone, with two addresses":  {own: two, alone: true, want: "198.51.100.1"},
		"alone, without any address": {alone: true, want: "127.0.0.1"},
	} {
		got, err := ownAddress(parse(c.targets), func(to netip.Addr) netip.Addr { return routes[to] }, parse(c.own), c.alone)
		bad, refused := errors.AsType[*bourse.InvalidError](err)
		if c.want == "" && (!refused || bad.Field != "Config.Advertise") || c.want != "" && (err != nil || got.String() != c.want) {
			t.Errorf("%s: %v, %v; want %q", name, got, err, c.want)
		}
	}
}
