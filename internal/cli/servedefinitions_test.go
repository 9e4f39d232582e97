package cli

// Goal: the options of serve reach the AMQP server, and no command silently leaves a virtual host out. Method: as in serveamqp_test.go.
// amqp/internal/deploymenttest tests what a definitions file means.

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/server/deployment"
)

const shopDefinitions = `{
	"users": [{"name": "ann", "password": "password", "tags": ["monitoring"]}, {"name": "CN=bob,O=shop"}, {"name": "eve"}],
	"permissions": [{"user": "ann", "vhost": "shop", "configure": ".*", "write": ".*", "read": ".*"}],
	"queues": [{"name": "orders", "vhost": "shop"}]}`

func TestServeDefinitionsConfig(t *testing.T) {
	file := saved(t, shopDefinitions)
	read := func(options string) (serveConfig, error) {
		c := newCall(console{ctx: ctx}, "serve", nil)
		c.args = append(strings.Fields(options), "-definitions", file)
		return parseServe(c)
	}
	cfg, err := read("-amqp :5672 -insecure-amqp")
	require.NoError(t, err)
	require.Equal(t, defaultDir, filepath.Base(cfg.broker.Dir))
	cfg.broker.Logger = slog.New(slog.DiscardHandler)
	require.True(t, cfg.amqp.options(cfg.broker, 1).AllowPlaintext)

	for options, want := range map[string]string{
		"-vhost hr":                              `no virtual host "hr"`,
		"-amqps :5671":                           "-amqps needs -amqp-cert",
		"-amqp :5672 -amqp-ca x":                 "-amqp-ca needs -amqp-cert",
		"-amqp :5672 -amqp-client-cert optional": "needs -amqp-ca",
		"-amqp :5672 -amqp-logins-file " + saved(t, "ann:secret"): `"ann" is in both`,
		"-amqp-guest remote":                   "want off, local or any",
		"-amqp :5672 -amqp-cert-login subject": "needs -amqp-ca",
		"-amqp :5672 -amqp-cert-login dn":      "want subject, common-name",
		"-amqp :5672 -amqp-heartbeat 1500ms":   "whole seconds",
		"-amqp :5672 -amqp-max-connections 0":  "-amqp-max-connections is 0",
		"-amqp-product x":                      "needs -amqp",
		"-max-body 1GiB":                       "-max-body",
	} {
		_, err := read(options)
		require.ErrorContains(t, err, want, options)
	}
	require.Equal(t, 512, connectionsWithin(1024, 1))
	require.GreaterOrEqual(t, connectionsWithin(16384, 10), 10_000)
}

// clientCertificate returns a certificate that is its own CA, and that CA as PEM.
func clientCertificate(t *testing.T, subject pkix.Name) (tls.Certificate, string) {
	public, private, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	template := &x509.Certificate{Subject: subject, NotAfter: time.Now().AddDate(1, 0, 0)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	require.NoError(t, err)
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}, string(ca)
}

// external reports whether a client gets connection.tune for the login EXTERNAL. It is false if TLS fails.
func external(socket net.Conn) bool {
	defer socket.Close()
	startOk := sized(sized("\x00\x0a\x00\x0b", "", "\x08EXTERNAL"), "", "\x05en_US")
	socket.Write([]byte("AMQP\x00\x00\x09\x01" + methodFrame(startOk))) // the read shows a failure
	var got []byte
	for buffer := make([]byte, 1024); !strings.Contains(string(got), "\x00\x0a\x00\x1e"); {
		n, err := socket.Read(buffer)
		if err != nil {
			return false
		}
		got = append(got, buffer[:n]...)
	}
	return true
}

func TestServeDefinitions(t *testing.T) {
	cert, key, trusted := certificate(t)
	bob, bobCA := clientCertificate(t, pkix.Name{CommonName: "bob", Organization: []string{"shop"}})
	eve, eveCA := clientCertificate(t, pkix.Name{CommonName: "eve", Organization: []string{"shop"}})
	nobody, nobodyCA := clientCertificate(t, pkix.Name{CommonName: "bob"})
	dir := filepath.Join(t.TempDir(), "data")
	out, _ := runInBackground(t, "serve", "-dir", dir, "-http", anyPort, "-definitions", saved(t, shopDefinitions),
		"-amqp", anyPort, "-amqps", anyPort, "-amqp-cert", cert, "-amqp-key", key, "-amqp-ca", saved(t, bobCA+eveCA+nobodyCA),
		"-amqp-client-cert", "optional", "-amqp-product", "RabbitMQ", "-amqp-version", "4.2.5", "-amqp-heartbeat", "7s",
		"-amqp-max-connections", "1", "-max-body", "1KiB")
	at := announced(t, out)
	require.Equal(t, "/, shop", at["virtual hosts"])

	secured := func(own ...tls.Certificate) net.Conn {
		address := strings.TrimPrefix(at["AMQP with TLS"], "amqps://")
		socket, err := tls.Dial("tcp", address, &tls.Config{RootCAs: trusted, Certificates: own})
		require.NoError(t, err)
		return socket
	}
	require.True(t, external(secured(bob)), "by its subject")
	require.True(t, external(secured(eve)), "by its common name")
	require.False(t, external(secured(nobody)))
	require.False(t, external(secured()))
	require.False(t, admitted(t, secured(), "eve", "password"))
	require.True(t, admitted(t, secured(), "ann", "password"))

	connect := func() (net.Conn, string) {
		socket, err := net.Dial("tcp", strings.TrimPrefix(at["AMQP"], "amqp://"))
		require.NoError(t, err)
		t.Cleanup(func() { socket.Close() })
		require.Regexp(t, `(?s)RabbitMQ.*4\.2\.5`, exchangeFrames(t, socket, "AMQP\x00\x00\x09\x01"))
		startOk := sized(sized("\x00\x0a\x00\x0b", "", "\x05PLAIN"), "\x00ann\x00password", "\x05en_US")
		tune := exchangeFrames(t, socket, methodFrame(startOk))
		require.True(t, strings.HasSuffix(tune, "\x00\x07\xce"), "the heartbeat")
		tuneOk, open := "\x00\x0a\x00\x1f\x00\x00\x00\x00\x00\x00\x00\x00", "\x00\x0a\x00\x28\x04shop\x00\x00"
		return socket, exchangeFrames(t, socket, methodFrame(tuneOk)+methodFrame(open))
	}
	socket, _ := connect()
	_, refusal := connect()
	require.Contains(t, refusal, "the limit of 1 connections")
	onChannel := func(typ, payload string) string { return sized(typ+"\x00\x01", payload, "\xce") }
	exchangeFrames(t, socket, onChannel("\x01", "\x00\x14\x00\x0a\x00"))
	publish, header := "\x00\x3c\x00\x28\x00\x00\x00\x00\x00", "\x00\x3c\x00\x00\x00\x00\x00\x00\x00\x00\x08\x00\x00\x00"
	require.Contains(t, exchangeFrames(t, socket, onChannel("\x01", publish)+onChannel("\x02", header)), "max size 1024")

	require.Equal(t, http.StatusOK, statusAt(t, at["web UI"]+"vhosts/shop/queues/orders", "ann:password"))
	require.Equal(t, http.StatusOK, statusAt(t, at["readiness"], ""))
	_, shown, _ := bourseOn("stats", "-at", strings.Replace(at["web UI"], "//", "//ann:password@", 1))
	require.Contains(t, shown, "not included: the virtual host shop")
	testMaintenanceOfVHosts(t, dir)
}

func TestServeWithoutUsableUsers(t *testing.T) {
	const text = `{"users": [{"name": "guest", "password": "guest", "tags": "management"}],
		"permissions": [{"user": "guest", "configure": ".*", "write": ".*", "read": ".*"}]}`
	t.Setenv("BOURSE_SECRET", testSecret)
	cert, key, trusted := certificate(t)
	ann, annCA := clientCertificate(t, pkix.Name{CommonName: "ann"})
	at := serving(t, "-dir", t.TempDir(), "-http", "off", "-listen", anyPort, "-management", anyPort, "-definitions", saved(t, text),
		"-amqp-guest", "local", "-amqp-logins-file", saved(t, "ann:password"), "-amqp", anyPort, "-amqp-cert", cert, "-amqp-key", key,
		"-amqp-ca", saved(t, annCA), "-amqp-cert-login", "common-name")
	dial := func() net.Conn {
		config := &tls.Config{RootCAs: trusted, Certificates: []tls.Certificate{ann}}
		socket, err := tls.Dial("tcp", strings.TrimPrefix(at["AMQP"], "amqps://"), config)
		require.NoError(t, err)
		return socket
	}
	require.True(t, admitted(t, dial(), "guest", "guest"))
	require.True(t, admitted(t, dial(), "ann", "password"))
	require.True(t, external(dial()))
	require.Equal(t, http.StatusOK, statusAt(t, at["management API"]+"overview", "guest:guest"))

	_, _, errs := bourseOn("stats", "-at", at["clients"])
	require.Regexp(t, `add an administrator "cli".*BOURSE_TOKEN.*bourse token USER`, errs)
	t.Setenv("BOURSE_SECRET", testSecret+"2")
	_, _, errs = bourseOn("stats", "-at", at["clients"])
	require.Contains(t, errs, "set that to the server's secret")
	t.Setenv("BOURSE_TOKEN", tokenOf(t, testSecret, "ann"))
	status, _, errs := bourseOn("stats", "-at", at["clients"])
	require.Equal(t, exitOK, status, errs)
}

func testMaintenanceOfVHosts(t *testing.T, dir string) {
	succeeds := func(args ...string) string {
		status, out, errs := bourseOn(args...)
		require.Equal(t, exitOK, status, errs)
		return out + errs
	}
	succeeds("publish", deployment.DirOf(dir, "shop"), "orders", "an order")
	require.Contains(t, succeeds("dump", dir), "only the virtual host /")
	require.Contains(t, succeeds("stats", "-json", dir), "only the virtual host /")
	backup, restored := t.TempDir(), t.TempDir()
	succeeds("backup", "-at", "unix:"+dir, backup)
	succeeds("restore", filepath.Join(backup, "bourse-backup.tar"), restored)
	require.Regexp(t, `(?s)virtual host shop, .*orders +1 `, succeeds("stats", restored))
	require.Regexp(t, `(?s)virtual host shop, .*1 whole messages`, succeeds("repair", restored))

	require.NoError(t, os.WriteFile(filepath.Join(restored, "FORMAT"), []byte("damaged"), 0o600))
	bourseOn("repair", restored)
	require.Regexp(t, `(?s)virtual host shop, .*1 messages`, succeeds("check", restored), "the repair of / leaves the others in place")
	checkpoints, _ := filepath.Glob(filepath.Join(deployment.DirOf(restored, "shop"), "*.ckpt"))
	require.NoError(t, os.WriteFile(checkpoints[0], []byte("damaged"), 0o600))
	status, _, _ := bourseOn("check", restored)
	require.Equal(t, exitCorrupt, status)
}

func TestClientCAsAreReloaded(t *testing.T) {
	cert, key, trusted := certificate(t)
	first, firstCA := clientCertificate(t, pkix.Name{CommonName: "first"})
	second, secondCA := clientCertificate(t, pkix.Name{CommonName: "second"})
	var reloads reloader
	config, err := loadTLSConfig(&reloads, "amqp", cert, key)
	require.NoError(t, err)
	config, err = withClientCAs(&reloads, config, "-amqp-ca", saved(t, firstCA), true)
	require.NoError(t, err)
	accepts := func(own ...tls.Certificate) bool {
		l, err := net.Listen("tcp", anyPort)
		require.NoError(t, err)
		defer l.Close()
		far, err := net.Dial("tcp", l.Addr().String())
		require.NoError(t, err)
		defer far.Close()
		near, err := l.Accept()
		require.NoError(t, err)
		defer near.Close()
		client := tls.Client(far, &tls.Config{RootCAs: trusted, ServerName: "127.0.0.1", Certificates: own})
		go client.Read(make([]byte, 1)) // ends with near
		return tls.Server(near, config).Handshake() == nil
	}
	require.True(t, accepts(first))
	require.False(t, accepts(second))
	require.False(t, accepts())
	reload := func(text string) error { return reloads.all[1].apply(ctx, [][]byte{[]byte(text)}) }
	require.Error(t, reload(secondCA+firstCA[:50]))
	require.True(t, accepts(first))
	require.NoError(t, reload(secondCA))
	require.False(t, accepts(first))
	require.True(t, accepts(second))
}
