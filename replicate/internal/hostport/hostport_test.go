package hostport

import (
	"strings"
	"testing"
)

func TestCheckAddress(t *testing.T) {
	for address, valid := range map[string]bool{
		"[::1]:7000": true, "[2001:db8::1]:7000": true, "[fe80::1%eth0]:7000": true, "app_bourse_1:7000": true, "Node-1:7000": true,
		"bourse-0.bourse.default.svc.cluster.local.:7000": true, "10.0.0.1:7000": true, "0123456789ab:7000": true, "123456789012:1": true,
		"2001:db8::1:7000": false, "a..b:7000": false, ".:7000": false, "a b:7000": false, " a:7000": false, "-a:7000": false,
		"tcp://a:7000": false, "10.0.0.256:7000": false, "a:http": false, "a:65536": false, strings.Repeat("a", 64) + ":1": false,
	} {
		if err := Check(address); (err == nil) != valid {
			t.Errorf("%q: %v", address, err)
		}
	}
}
