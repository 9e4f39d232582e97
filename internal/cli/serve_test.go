package cli

// Goal: serve offers what its credentials allow and no more, and says so. Method: the command runs in this process on loopback ports that
// the system picks. Default and public addresses are only read from serveConfig, and never bound.

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
)

const anyPort = "127.0.0.1:0"

// announced returns the lines that serve prints at its start, by their labels.
func announced(t *testing.T, out *screen) map[string]string {
	last := regexp.MustCompile(`readiness: .*\n|bourse: serve: `)
	testenv.Until(t, func() bool { return last.MatchString(out.String()) })
	lines := map[string]string{}
	for _, m := range regexp.MustCompile(`(?m)^([a-zA-Z ]+): +(.*)$`).FindAllStringSubmatch(out.String(), -1) {
		lines[m[1]] = m[2]
	}
	require.NotContains(t, lines, "bourse")
	return lines
}

func serving(t *testing.T, args ...string) map[string]string {
	out, _ := runInBackground(t, append([]string{"serve"}, args...)...)
	return announced(t, out)
}

// fetch returns the status and the body of a GET. login is USER:PASSWORD, or empty.
func fetch(t *testing.T, trusted *x509.CertPool, url, login string) (int, string) {
	request, err := http.NewRequest(http.MethodGet, url, nil)
	require.NoError(t, err)
	if user, password, ok := strings.Cut(login, ":"); ok {
		request.SetBasicAuth(user, password)
	}
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: trusted}}
	response, err := (&http.Client{Transport: transport}).Do(request)
	require.NoError(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	return response.StatusCode, string(body)
}

func statusAt(t *testing.T, url, login string) int {
	status, _ := fetch(t, nil, url, login)
	return status
}

func certificate(t *testing.T) (certFile, keyFile string, trusted *x509.CertPool) {
	public, private, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	template := &x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, NotAfter: time.Now().AddDate(1, 0, 0)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	require.NoError(t, err)
	key, err := x509.MarshalPKCS8PrivateKey(private)
	require.NoError(t, err)
	cert, trusted := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), x509.NewCertPool()
	trusted.AppendCertsFromPEM(cert)
	return saved(t, "\ufeff"+string(cert)), saved(t, string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))), trusted
}

func TestServe(t *testing.T) {
	dir, previous := filepath.Join(t.TempDir(), "new"), "the previous of "+testSecret
	t.Setenv("BOURSE_SECRET", testSecret)
	at := serving(t, "-dir", dir, "-listen", anyPort, "-http", anyPort, "-previous-secret-file", saved(t, previous+"\n"),
		"-login-file", saved(t, "\ufeffops:pass:word\r\n"), "-memory-limit", "64MiB")

	for _, secret := range []string{testSecret, previous} {
		b, err := remote.Dial(ctx, at["clients"], remote.Options{Token: tokenOf(t, secret, "worker")})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "jobs"}))
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "jobs"}))
		require.NoError(t, b.Close())
	}
	require.Regexp(t, `(?s)of 64.0 MiB.*jobs +2 `, testBroker{t: t, dir: dir}.ok("top", "-count", "1"), "the directory is shared")

	ui, base := at["web UI"], strings.TrimSuffix(at["web UI"], "/admin/")
	for _, url := range []string{ui, ui + "queues/jobs/messages", ui + "health/ready", base, base + "/health/../admin/queues"} {
		for _, login := range []string{"", ":", "ops:", "ops:pass", "other:pass:word"} {
			require.Equal(t, http.StatusUnauthorized, statusAt(t, url, login), "%s as %q", url, login)
		}
		require.Equal(t, http.StatusOK, statusAt(t, url, "ops:pass:word"), url)
	}
	testBroker{t: t, at: strings.Replace(ui, "//", "//ops:pass:word@", 1)}.ok("pause", "jobs")
	_, metrics := fetch(t, nil, at["metrics"], "")
	require.Contains(t, metrics, `queue="jobs"`)
	for _, probe := range []string{"live", "ready", "safe-to-stop"} {
		testBroker{t: t, at: base}.ok("cluster", "-probe", probe)
	}
}

func TestServeWithoutCredentials(t *testing.T) {
	dir := filled(t)
	at := serving(t, "-dir", dir, "-http", anyPort, "-no-ui")
	require.Equal(t, "off, because there is no secret in BOURSE_SECRET or -secret-file", at["clients"])
	require.Equal(t, "off, because -no-ui is set", at["web UI"])
	require.Equal(t, http.StatusOK, statusAt(t, at["readiness"], ""))
	for _, login := range []string{"", ":"} {
		require.Equal(t, http.StatusNotFound, statusAt(t, strings.Replace(at["metrics"], "/metrics", "/admin/queues", 1), login))
	}
	testBroker{t: t, dir: dir}.ok("publish", "jobs", "x")
}

func TestServeHTTPS(t *testing.T) {
	cert, key, trusted := certificate(t)
	t.Setenv("BOURSE_LOGIN", "ops:password")
	ui := serving(t, "-dir", t.TempDir(), "-http", anyPort, "-http-cert", cert, "-http-key", key)["web UI"]
	require.True(t, strings.HasPrefix(ui, "https://127.0.0.1:"), ui)
	status, _ := fetch(t, trusted, ui+"overview", "ops:password")
	require.Equal(t, http.StatusOK, status)
}

func TestServeConfig(t *testing.T) {
	read := func(options string, more ...string) (serveConfig, error) {
		c := newCall(console{ctx: ctx}, "serve", nil)
		c.args = append(strings.Fields("-dir data "+options), more...)
		return parseServe(c)
	}
	accepted := func(options string, more ...string) serveConfig {
		cfg, err := read(options, more...)
		require.NoError(t, err, options)
		return cfg
	}
	refused := func(why, options string, more ...string) {
		_, err := read(options, more...)
		require.ErrorContains(t, err, why, options)
		require.NotContains(t, err.Error(), "s3cret")
	}
	cfg := accepted("")
	require.Nil(t, cfg.listen)
	require.Equal(t, []string{"127.0.0.1:8080", "there is no login in BOURSE_LOGIN or -login-file"},
		[]string{cfg.http.String(), cfg.whyNoUI})
	require.Nil(t, cfg.login)
	refused("-listen needs a secret", "-listen "+anyPort)
	refused("-http needs USER:PASSWORD", "-http "+anyPort)
	refused("needs the new secret", "-previous-secret-file", saved(t, testSecret))
	refused("has 6 bytes", "-secret-file", saved(t, "s3cret"))
	for _, login := range []string{"s3cret", ":s3cret", "ops:", "ops:s3cret\nother:s3cret"} {
		refused("one line USER:PASSWORD", "-login-file", saved(t, login))
	}
	for _, content := range asSaved("ops:s3cret") {
		require.True(t, accepted("-login-file", saved(t, content)).login.admits("ops", "s3cret"))
	}

	t.Setenv("BOURSE_SECRET", testSecret)
	t.Setenv("BOURSE_LOGIN", "ops:s3cret")
	cfg = accepted("-lease 1m -memory-limit 2GiB")
	require.Equal(t, []any{"127.0.0.1:7001", "127.0.0.1:8080", time.Minute, int64(2 << 30)},
		[]any{cfg.listen.String(), cfg.http.String(), cfg.server.Lease, cfg.broker.MemoryLimit})
	cfg = accepted("-listen off -http off")
	require.True(t, cfg.listen == nil && cfg.http == nil)
	cert, key, _ := certificate(t)
	require.Empty(t, accepted("-no-ui -http :8080").login)
	refused("need each other", "-http-cert", cert)
	refused("-http-cert and -http-key: ", "-http-cert", key, "-http-key", cert)
	refused("want HOST:PORT", "-listen", "")
	refused("want HOST:PORT", "-http 8080")
	refused("-lease is 1ms", "-lease 1ms")
	refused("at least 8MiB", "-memory-limit 512")
	refused("-log-level", "-log-level loud")
	refused("too many arguments", "other")
}

func TestServeCannotStart(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new")
	for why, args := range map[string][]string{
		"choose another address with -http": {"-dir", dir, "-no-ui", "-http", loopback(t).Addr().String()},
		"name the data directory with -dir": {"-http", "off"},
		"not defined: -at":                  {"-dir", dir, "-http", "off", "-at", anyPort},
	} {
		status, out, errs := bourseOn(append([]string{"serve"}, args...)...)
		require.Equal(t, []any{exitError, ""}, []any{status, out})
		require.Contains(t, errs, why)
		require.NoDirExists(t, dir)
	}
}

func TestServeStopsWhileItWaitsForTheDirectory(t *testing.T) {
	out, shows, interrupt := started(t, "serve", "-dir", running(t, filled(t)).dir, "-http", "off")
	shows("opening the directory")
	interrupt()
	require.Contains(t, out.String(), "stopped before the directory was open")
}
