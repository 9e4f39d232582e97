package hostport

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSpellingsOfOneAddressAreEqual(t *testing.T) {
	require.Equal(t, "node-1:7000", Canonical("Node-1:7000"))
	require.Equal(t, "[::1]:7000", Canonical("[0:0:0:0:0:0:0:1]:7000"))
	require.Equal(t, "192.0.2.1:7000", Canonical("[::ffff:192.0.2.1]:7000"))
}

// Config.InsecureLoopback turns TLS off for exactly these hosts.
func TestIsLoopback(t *testing.T) {
	for host, want := range map[string]bool{
		"localhost": true, "LocalHost.": true, "127.0.0.2": true, "::1": true,
		"": false, "0.0.0.0": false, "::": false, "localhost.example": false, "127.0.0.1.example": false,
	} {
		require.Equal(t, want, IsLoopback(host), host)
	}
}

func TestAdvertisedPrefersTheConfiguredAddress(t *testing.T) {
	for advertise, want := range map[string]string{
		"": "127.0.0.1:7000", "a.example:1": "a.example:1", "[192.0.2.1]:1": "192.0.2.1:1", "[2001:db8::1]:1": "[2001:db8::1]:1",
	} {
		got, err := Advertised(advertise, "127.0.0.1:7000", nil)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
}
