package cli

// Goal: bourse serve refuses a secret or logins that were probably saved by mistake, but a directory that has already run with such a
// secret keeps its tokens. Package credential tests the kinds of mistakes.

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/remote"
)

func configOf(args ...string) (serveConfig, error) {
	c := newCall(console{ctx: ctx}, "serve", args)
	return parseServe(c)
}

const notExpanded = "$(cat /run/secrets/bourse-production)"

func TestServeRefusesAMistakenSecretForANewDirectory(t *testing.T) {
	for says, secret := range map[string]string{
		"path of a file": saved(t, testSecret),
		"not expanded":   notExpanded,
	} {
		t.Setenv("BOURSE_SECRET", secret)
		for _, dir := range []string{t.TempDir(), filepath.Join(t.TempDir(), "new")} {
			_, err := configOf("-dir", dir)
			require.ErrorContains(t, err, says)
			require.NotContains(t, err.Error(), testSecret)
		}
	}
	_, err := configOf("-dir", t.TempDir(), "-secret-file", saved(t, testSecret), "-previous-secret-file", saved(t, notExpanded))
	require.NoError(t, err)
}

func TestServeKeepsAMistakenSecretOfADirectoryThatExists(t *testing.T) {
	const secret = notExpanded
	file := saved(t, secret+"\n")
	status, token, errs := bourseOn("token", "worker", "-secret-file", file)
	require.Equal(t, []any{exitOK, tokenOf(t, secret, "worker") + "\n"}, []any{status, token})
	require.Contains(t, errs, "not expanded")

	out, shows, interrupt := started(t, "serve", "-dir", filled(t), "-http", "off", "-listen", anyPort, "-secret-file", file)
	defer interrupt()
	shows("probably not the intended one")
	b, err := remote.Dial(ctx, announced(t, out)["clients"], remote.Options{Token: "BOURSE_TOKEN=" + token})
	require.NoError(t, err)
	require.True(t, b.Health().Ready)
	require.NoError(t, b.Close())
	require.NotContains(t, out.String(), testSecret)
}

func TestServeReadsBothKindsOfLoginsAlike(t *testing.T) {
	read := func(content string) (web, amqp serveConfig, _ [2]error) {
		web, webErr := configOf("-dir", "data", "-login-file", saved(t, content))
		amqp, amqpErr := configOf("-dir", "data", "-amqp", anyPort, "-amqp-logins-file", saved(t, content))
		return web, amqp, [2]error{webErr, amqpErr}
	}
	for _, content := range []string{`"ann:s3cret"`, "# staff\nann: s3cret\n"} {
		web, amqp, errs := read(content)
		require.Zero(t, errs, content)
		require.True(t, web.login.admits("ann", "s3cret"))
		require.Equal(t, map[string]string{"ann": "s3cret"}, amqp.amqp.logins.current.Load().passwords)
	}
	for _, content := range []string{"USER:PASSWORD\n", "USER:PASSWORD\nann:s3cret\n", `"ann":"s3cret"`, "# ann:s3cret\n"} {
		_, _, errs := read(content)
		require.Error(t, errs[0], content)
		require.Error(t, errs[1], content)
	}
}
