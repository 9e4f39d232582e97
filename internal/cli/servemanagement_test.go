package cli

// Goal: -management has the users and the virtual hosts of serve, also after a reload. Method: as in serve_test.go. Package management
// tests the answers.

import (
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/server/deployment"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestServeManagementConfig(t *testing.T) {
	logins, definitions := " -amqp "+anyPort+" -amqp-logins-file "+saved(t, "ann:password"), " -definitions "+saved(t, shopDefinitions)
	for options, want := range map[string]string{
		"-management " + anyPort + logins:                       "",
		"-management " + anyPort:                                "needs the users of -definitions",
		"-management 15672" + definitions:                       "HOST:PORT",
		"-management-cert x" + definitions:                      "need -management",
		"-management :15672 -management-cert pem" + definitions: "need each other",
	} {
		c := newCall(console{ctx: ctx}, "serve", nil)
		c.args = append(strings.Fields(options), "-dir", "unused")
		if _, err := parseServe(c); want == "" {
			require.NoError(t, err, options)
		} else {
			require.ErrorContains(t, err, want, options)
		}
	}
}

func TestServeManagementWithLogins(t *testing.T) {
	cert, key, trusted := certificate(t)
	api := serving(t, "-dir", filepath.Join(t.TempDir(), "data"), "-http", "off", "-amqp", anyPort, "-amqp-logins-file",
		saved(t, "ann:password"), "-management", anyPort, "-management-cert", cert, "-management-key", key)["management API"]
	require.True(t, strings.HasPrefix(api, "https://"), api)
	for login, want := range map[string]int{"ann:password": http.StatusOK, "ann:wrong": http.StatusUnauthorized} {
		status, _ := fetch(t, trusted, api+"aliveness-test/%2F", login)
		require.Equal(t, want, status, login)
	}
}

func TestManagementFollowsTheDefinitions(t *testing.T) {
	testenv.NotQuick(t)
	config, err := deployment.Read(ctx, []byte(shopDefinitions), deployment.Scope{})
	require.NoError(t, err)
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
	require.NoError(t, err)
	defer b.Close()
	d, err := deployment.Open(ctx, config, b, deployment.Options{Broker: bourse.Options{Dir: t.TempDir()}})
	require.NoError(t, err)
	defer d.Close()
	ls := newListeners(slog.New(slog.DiscardHandler))
	defer ls.close()
	m := managementConfig{address: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}}
	require.NoError(t, m.listen(ls))
	require.NoError(t, m.serve(&amqpConfig{}, d, ls))
	defer m.close()
	api := m.facts()[0][1]
	require.Equal(t, http.StatusOK, statusAt(t, api+"exchanges/shop", "ann:password"))
	require.Equal(t, http.StatusUnauthorized, statusAt(t, api+"exchanges/%2F", "ann:password"))

	require.NoError(t, d.Reload(ctx, []byte(`{
		"users": [{"name": "ann", "password": "changed", "tags": ["management"]}],
		"permissions": [{"user": "ann", "vhost": "hr", "configure": "", "write": "", "read": ""}],
		"policies": [{"name": "limit", "vhost": "hr", "pattern": "", "definition": {"max-length": 5}}],
		"queues": [{"name": "payroll", "vhost": "hr", "arguments": {"x-message-ttl": 1000}}]}`)))
	require.Equal(t, http.StatusUnauthorized, statusAt(t, api+"whoami", "ann:password"))
	require.Equal(t, http.StatusNotFound, statusAt(t, api+"exchanges/shop", "ann:changed"))
	_, queues := fetch(t, nil, api+"queues?columns=name,messages,arguments,effective_policy_definition", "ann:changed")
	require.JSONEq(t, `[{"name": "payroll", "messages": 0, "arguments": {"x-message-ttl": 1000, "x-queue-type": "classic"},
		"effective_policy_definition": {"max-length": 5}}]`, queues)
}
