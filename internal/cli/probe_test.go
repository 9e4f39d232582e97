package cli

// Goal: -probes offers the probes and the metrics and nothing else, from the start, and bourse probe finds it.

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

func TestProbesListenerHasNoUI(t *testing.T) {
	t.Setenv("BOURSE_LOGIN", "ops:password")
	at := serving(t, "-dir", filled(t), "-http", anyPort, "-probes", anyPort)
	base := strings.TrimSuffix(at["metrics"], "/metrics")
	require.NotEqual(t, base+"/admin/", at["web UI"])
	require.Equal(t, http.StatusOK, statusAt(t, at["web UI"], "ops:password"))
	for _, path := range []string{"/", "/admin/", "/admin/queues", "/health/../admin/queues"} {
		require.Equal(t, http.StatusNotFound, statusAt(t, base+path, "ops:password"), path)
	}
	_, metrics := fetch(t, nil, at["metrics"], "")
	require.Contains(t, metrics, `queue="jobs"`)
	t.Setenv("BOURSE_LOGIN", "a probe does not read this")
	for _, name := range []string{"live", "ready", "safe-to-stop"} {
		testBroker{t: t, at: base}.ok("probe", name)
	}
	testBroker{t: t, at: base}.fails("there is no probe", "probe", "healthy")
}

func TestLiveWhileTheDirectoryOpens(t *testing.T) {
	free := loopback(t)
	address := free.Addr().String()
	require.NoError(t, free.Close())
	t.Setenv("BOURSE_PROBES", address)
	probe := func(name string) []any {
		status, out, _ := bourseOn("probe", name)
		return []any{status, out}
	}
	c := newCall(console{ctx, nil, &screen{}, &screen{}}, "serve", []string{"-dir", t.TempDir(), "-http", "off"})
	err := Call{c}.Serve(func(bourse.Options) (Served, error) {
		require.Equal(t, []any{exitOK, "live\n"}, probe("live"))
		require.Equal(t, []any{exitUnhealthy, "the broker is starting\n"}, probe("ready"))
		require.Equal(t, []any{exitUnhealthy, "the broker is starting\n"}, probe("safe-to-stop"))
		return Served{}, context.Canceled
	})
	require.ErrorIs(t, err, context.Canceled)
}

func TestAddressOfLocalProbes(t *testing.T) {
	for _, c := range []struct{ probes, http, cert, want string }{
		{want: "http://127.0.0.1:8080"},
		{probes: ":8081", http: "off", cert: "cert.pem", want: "http://localhost:8081"},
		{probes: "[::]:8081", want: "http://localhost:8081"},
		{probes: "off", http: "192.0.2.1:80", want: "http://192.0.2.1:80"},
		{http: "off"},
		{http: ":8443", cert: "cert.pem"},
	} {
		t.Setenv("BOURSE_PROBES", c.probes)
		t.Setenv("BOURSE_HTTP", c.http)
		t.Setenv("BOURSE_HTTP_CERT", c.cert)
		got, err := localProbes()
		require.Equal(t, c.want, got)
		require.Equal(t, c.want == "", err != nil)
	}
}
