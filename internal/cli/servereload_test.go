package cli

// Goal: serve takes up changed certificates and logins, and a file that is bad or incomplete changes nothing and is logged. Method: the
// reloader of a parsed command line polls real files in virtual time. servereload_unix_test.go has the signal and the connections.

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// watching starts the reloader of a command line. settle waits until a change is noticed, and returns the new lines of the log.
func watching(t *testing.T, args ...string) (cfg serveConfig, settle func() string) {
	cfg, err := configOf(append([]string{"-dir", t.TempDir()}, args...)...)
	require.NoError(t, err)
	log, seen := &screen{}, 0
	t.Cleanup(cfg.reloads.start(nil, slog.New(slog.NewTextHandler(log, nil))))
	return cfg, func() string {
		time.Sleep(2 * reloadPoll)
		synctest.Wait()
		fresh := log.String()[seen:]
		seen += len(fresh)
		return fresh
	}
}

func overwrite(t *testing.T, name, content string) {
	require.NoError(t, os.WriteFile(name, []byte(content), 0o600))
}

func replaceFile(t *testing.T, name, content string) {
	require.NoError(t, os.Rename(saved(t, content), name))
}

func contentOf(t *testing.T, name string) string {
	content, err := os.ReadFile(name)
	require.NoError(t, err)
	return string(content)
}

func TestFailedReloadFollowsAnotherFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reloads reloader
		var moved bool
		to, from := saved(t, ""), saved(t, "ann")
		reloads.add(reloadable{what: "to", files: []string{to}, maxBytes: 9, apply: func(context.Context, [][]byte) error {
			if !moved {
				return errors.New("in both")
			}
			return nil
		}})
		reloads.add(reloadable{what: "from", files: []string{from}, maxBytes: 9, apply: func(context.Context, [][]byte) error {
			moved = true
			return nil
		}})
		var log screen
		defer reloads.start(nil, slog.New(slog.NewTextHandler(&log, nil)))()
		overwrite(t, to, "ann")
		time.Sleep(3 * reloadPoll)
		overwrite(t, from, "")
		time.Sleep(5 * reloadPoll)
		require.Regexp(t, `(?s)in both.*reloaded what=from.*reloaded what=to`, log.String())
	})
}

func TestReloadLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := saved(t, "ops:first\n")
		cfg, settle := watching(t, "-login-file", file)
		require.Empty(t, settle())
		for _, c := range [][2]string{{"ops:s3c", "may be incomplete"}, {"", "may be incomplete"}, {"s3cret\n", "one line USER:PASSWORD"}} {
			overwrite(t, file, c[0])
			log := settle()
			require.Contains(t, log, c[1])
			require.NotContains(t, log, "s3c")
			require.True(t, cfg.login.admits("ops", "first"))
		}
		require.NoError(t, os.Remove(file))
		require.Contains(t, settle(), "not reloaded")
		time.Sleep(3 * reloadRetry)
		require.Empty(t, settle(), "the same failure is logged once")

		for i := range 5 { // each state is valid, but none lasts
			overwrite(t, file, "ops:x"+strings.Repeat("x", i)+"\n")
			time.Sleep(reloadPoll)
			synctest.Wait()
			require.True(t, cfg.login.admits("ops", "first"))
		}
		require.Contains(t, settle(), "msg=reloaded what=-login-file")
		replaceFile(t, file, "ops:second") // a new file needs no newline
		settle()
		require.True(t, cfg.login.admits("ops", "second"))
		require.False(t, cfg.login.admits("ops", "first"))
	})
}

func TestReloadCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issue := func(from time.Duration) (cert, key string, der []byte) {
			public, private, err := ed25519.GenerateKey(nil)
			require.NoError(t, err)
			template := &x509.Certificate{NotBefore: time.Now().Add(from), NotAfter: time.Now().Add(from + time.Hour)}
			der, err = x509.CreateCertificate(rand.Reader, template, template, public, private)
			require.NoError(t, err)
			keyDER, err := x509.MarshalPKCS8PrivateKey(private)
			require.NoError(t, err)
			encode := func(kind string, der []byte) string {
				return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
			}
			return encode("CERTIFICATE", der), encode("PRIVATE KEY", keyDER), der
		}
		oldCert, oldKey, old := issue(0)
		certFile, keyFile := saved(t, oldCert), saved(t, oldKey)
		cfg, settle := watching(t, "-http-cert", certFile, "-http-key", keyFile)
		inUse := func() []byte {
			pair, err := cfg.tls.GetCertificate(nil)
			require.NoError(t, err)
			return pair.Certificate[0]
		}
		cert, key, renewed := issue(5 * time.Minute)
		expiredCert, expiredKey, _ := issue(-2 * time.Hour)
		for _, c := range [][3]string{
			{cert, oldKey, "does not match"},
			{cert + oldCert[:100], key, "incomplete PEM block"},
			{cert + oldCert[:4], key, "incomplete PEM block"},
			{expiredCert, expiredKey, "valid only from"},
			{cert, key, "valid only from"},
		} {
			replaceFile(t, certFile, c[0])
			replaceFile(t, keyFile, c[1])
			require.Contains(t, settle(), c[2])
			require.Equal(t, old, inUse())
		}
		time.Sleep(5*time.Minute + reloadRetry)
		require.Contains(t, settle(), "msg=reloaded", "it has become valid")
		require.Equal(t, renewed, inUse())
	})
}

func TestChangedSecretNeedsARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := saved(t, testSecret)
		_, settle := watching(t, "-secret-file", file)
		replaceFile(t, file, testSecret+"\n")
		require.NotContains(t, settle(), "restart")
		replaceFile(t, file, "another "+testSecret)
		log := settle()
		require.Contains(t, log, "the secret has changed, which needs a restart")
		require.NotContains(t, log, testSecret)
	})
}
