package cli

// Goal: every option of serve can come from the environment, and a mistake there is reported under the name of its variable.

import (
	"flag"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func parsedServe(args ...string) *call {
	c := newCall(console{ctx: ctx, errs: io.Discard}, "serve", args)
	parseServe(c) // most values are invalid, which is found after they are parsed
	return c
}

func TestEveryOptionOfServeHasAVariable(t *testing.T) {
	options := 0
	parsedServe().flags.VisitAll(func(f *flag.Flag) {
		options++
		fromVariable, fromLine := "7", "8"
		if getter, ok := f.Value.(flag.Getter); ok {
			switch getter.Get().(type) {
			case bool:
				fromVariable = "true"
				fromLine = "false"
			case time.Duration:
				fromVariable = "7s"
				fromLine = "8s"
			}
		}
		variable := "BOURSE_" + strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_"))
		require.NotRegexp(t, `_PORT$|_SERVICE_`, variable, "Kubernetes may set this variable")
		require.NotRegexp(t, `^BOURSE_(SECRET|PREVIOUS_SECRET|LOGIN|AMQP_LOGINS|TOKEN|HEADER)$`, variable, "it holds a credential")

		t.Setenv(variable, fromVariable+"\n")
		c := parsedServe()
		require.True(t, c.given(f.Name), variable)
		require.Empty(t, c.environment.unknownVariables([]string{variable + "=7"}))
		if _, ok := f.Value.(flag.Getter); ok {
			require.Equal(t, fromVariable, c.flags.Lookup(f.Name).Value.String())
			c = parsedServe("-" + f.Name + "=" + fromLine)
			require.NoError(t, c.readEnvironment(), "the two values do not conflict")
			require.Equal(t, fromLine, c.flags.Lookup(f.Name).Value.String())
			require.Empty(t, c.environment.taken)
		}
		t.Setenv(variable, "")
		require.False(t, parsedServe().given(f.Name), variable)
	})
	require.Greater(t, options, 15)
}

func TestErrorsNameTheVariable(t *testing.T) {
	t.Setenv("BOURSE_DIR", t.TempDir())
	t.Setenv("BOURSE_HTTP", "off")
	t.Setenv("BOURSE_INSECURE_AMQP", "false")
	for _, c := range [][3]string{
		{"BOURSE_LEASE", "soon", `invalid value "soon" in BOURSE_LEASE`},
		{"BOURSE_LEASE", "1ms", "(-lease comes from BOURSE_LEASE)"},
		{"BOURSE_NO_UI", "perhaps", "in BOURSE_NO_UI"},
		{"BOURSE_PROBES", "8081", "(-probes comes from BOURSE_PROBES)"},
		{"BOURSE_SECRET_FILE", testSecret, "(-secret-file comes from BOURSE_SECRET_FILE)"},
		{"BOURSE_AMQP_CERT", "cert.pem", "needs -amqp HOST:PORT (-amqp-cert comes from BOURSE_AMQP_CERT)"},
	} {
		t.Setenv(c[0], c[1])
		status, _, errs := bourseOn("serve")
		require.Equal(t, exitError, status)
		require.Contains(t, errs, c[2])
		require.NotContains(t, errs, testSecret)
		t.Setenv(c[0], "")
	}
}

func TestUnknownVariables(t *testing.T) {
	require.Equal(t, []string{"BOURSE_MEMORYLIMIT", "BOURSE_HTTP_PORT"},
		parsedServe().environment.unknownVariables(strings.Fields(`BOURSE_MEMORYLIMIT=1GiB BOURSE_HTTP_PORT=8080 BOURSE_EMPTY= HOME=/
			BOURSE_SECRET=x BOURSE_PREVIOUS_SECRET=x BOURSE_LOGIN=x BOURSE_AMQP_LOGINS=x BOURSE_TOKEN=x BOURSE_HEADER=x
			BOURSE_PORT=tcp://192.0.2.1:7001 BOURSE_PORT_7001_TCP=tcp://192.0.2.1:7001 BOURSE_PORT_7001_TCP_PORT=7001
			BOURSE_SERVICE_HOST=192.0.2.1 BOURSE_SERVICE_PORT=7001 BOURSE_SERVICE_PORT_CLIENTS=7001 BOURSE_AMQP_SERVICE_HOST=192.0.2.1
			BOURSE_AMQP_PORT=tcp://192.0.2.1:5672 BOURSE_WEB_UI_PORT_80_TCP_ADDR=192.0.2.1`)))

	t.Setenv("BOURSE_SECERT", testSecret)
	_, _, errs := bourseOn("serve", "-http", "off")
	require.Regexp(t, "does not know the environment variable .*BOURSE_SECERT.*; it knows .* BOURSE_SECRET, ", errs)
	require.NotContains(t, errs, testSecret)
}

func TestCommandsInTheContainerOfServe(t *testing.T) {
	for variable, value := range map[string]string{
		"DIR": filled(t), "SECRET_FILE": saved(t, testSecret), "LISTEN": anyPort, "HTTP": "off", "PROBES": anyPort,
	} {
		t.Setenv("BOURSE_"+variable, value)
	}
	at := serving(t)
	require.Contains(t, testBroker{t: t, at: at["clients"]}.ok("stats"), "jobs", "the secret takes the place of a token")
	_, token, _ := bourseOn("token", "worker")
	require.Equal(t, tokenOf(t, testSecret, "worker")+"\n", token)

	t.Setenv("BOURSE_PROBES", strings.TrimSuffix(strings.TrimPrefix(at["metrics"], "http://"), "/metrics"))
	status, out, errs := bourseOn("probe")
	require.Equal(t, []any{exitOK, "ready\n", ""}, []any{status, out, errs})
}
