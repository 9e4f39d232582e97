package cli

// Goal: secret and token print what package remote accepts, and credentials may be saved as editors and shells do it. Method: the output is
// compared with remote.NewToken.

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/remote"
)

// asSaved returns the ways in which editors and shells may save an ASCII text.
func asSaved(text string) []string {
	utf16 := "\xff\xfe" + strings.Join(strings.Split(text+"\r\n", ""), "\x00") + "\x00"
	return []string{text, text + "\n", text + "\r\n", "\ufeff" + text + "\r\n\r\n", utf16}
}

func TestSecretAndToken(t *testing.T) {
	printed := func(args ...string) string {
		status, out, errs := bourseOn(args...)
		require.Equal(t, []any{exitOK, ""}, []any{status, errs}, args)
		return strings.TrimSuffix(out, "\n")
	}
	refused := func(why string, args ...string) {
		status, out, errs := bourseOn(args...)
		require.Equal(t, []any{exitError, ""}, []any{status, out}, args)
		require.Contains(t, errs, why)
		require.NotContains(t, errs, testSecret)
	}
	secret := printed("secret")
	require.Regexp(t, `^[0-9a-f]{64}$`, secret)
	require.NotEqual(t, secret, printed("secret"))
	refused("BOURSE_SECRET or -secret-file", "token", "worker")

	t.Setenv("BOURSE_SECRET", testSecret)
	require.Equal(t, tokenOf(t, testSecret, "worker"), printed("token", "worker"))
	for _, content := range asSaved(secret) {
		require.Equal(t, tokenOf(t, secret, "worker"), printed("token", "worker", "-secret-file", saved(t, content)), "%q", content)
	}
	raw := "\xff\xfe" + strings.Repeat("\x80", 29) + "\n"
	require.Equal(t, tokenOf(t, raw, "worker"), printed("token", "worker", "-secret-file", saved(t, raw)))

	expiring, err := remote.NewExpiringToken(testSecret, "worker", time.Date(2200, 1, 31, 0, 0, 0, 0, time.UTC))
	require.NoError(t, err)
	require.Equal(t, expiring, printed("token", "worker", "-expires", "2200-01-31T01:00:00+01:00"))
	require.Len(t, printed("token", "worker", "-expires", "720h"), len(expiring))
	refused("would have expired", "token", "worker", "-expires", "-1h")
	refused("want a duration", "token", "worker", "-expires", "30d")
	refused("want a duration", "token", "worker", "-expires", "")
	refused("too few arguments", "token")
	refused("name", "token", "")
	refused("too many arguments", "secret", "more")
	refused("not defined: -json", "secret", "-json")
	refused("-secret-file is empty", "token", "worker", "-secret-file", saved(t, "\r\n"))
	refused("cannot read the file of -secret-file", "token", "worker", "-secret-file", testSecret)
	refused("the secret in -secret-file has 5 bytes", "token", "worker", "-secret-file", saved(t, "short\n"))
	refused("is a client's token", "token", "worker", "-secret-file", saved(t, tokenOf(t, secret, "worker")))
}
