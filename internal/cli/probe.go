package cli

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"
)

var probeCommand = Command{
	Name: "probe",
	Args: "[live|ready|safe-to-stop] [-wait TIME] [-at ADDRESS]",
	Does: "runs a health probe, as the health check of a container",
	Flags: []Flag{
		{Name: "wait", Arg: "TIME", Default: time.Duration(0), Usage: "retry until the probe passes, for at most this long"},
		{Name: "at", Arg: "URL", Default: "", Usage: "the HTTP address of the probes, such as http://HOST:PORT"},
	},
	More: `The default probe is ready. Without -at, it asks the serve command that has the same environment: at BOURSE_PROBES, or
else at BOURSE_HTTP, or else at ` + defaultHTTPAddress + `. It needs no credentials, no shell and no curl.
The exit status is 0 if the probe passes, 1 if it fails or gets no response, and 2 for any other error.
`,
	target: targetImplied,
	run:    runProbe,
}

// runProbe is the health check of a container.
func runProbe(c *call) (err error) {
	wait := option[time.Duration](c, "wait")
	if err := firstError(c.operands(0, 1), checkRange("wait", wait, 0, maxWait)); err != nil {
		return err
	}
	name := "ready"
	if len(c.args) > 0 {
		name = c.args[0]
	}
	if !slices.Contains([]string{"live", "ready", "safe-to-stop"}, name) {
		return fmt.Errorf("there is no probe %.64q; want live, ready or safe-to-stop", name)
	}
	if !c.given("at") {
		c.at, err = localProbes()
	} else if c.dials() {
		err = errors.New("-at needs the HTTP address of the probes, as in -at http://HOST:PORT")
	}
	if err != nil {
		return err
	}
	return c.reading(func(api *apiClient) error {
		if !c.given("timeout") {
			api.timeout = statsTimeout // a probe never waits for the network, so a longer silence is a failure
		}
		return c.probe(api, name, wait)
	})
}

// localProbes returns the URL at which a serve command with this environment has its probes.
func localProbes() (string, error) {
	value := func(option string) string { return strings.TrimSpace(os.Getenv(variableOf(option))) }
	option := "probes"
	if value(option) == "" || value(option) == "off" {
		option = "http"
		if value("http-cert") != "" {
			return "", errors.New("BOURSE_HTTP serves HTTPS; set BOURSE_PROBES for serve, or pass -at https://NAME:PORT")
		}
	}
	address := cmp.Or(value(option), defaultHTTPAddress)
	host, port, err := net.SplitHostPort(address)
	if err != nil || port == "0" {
		return "", fmt.Errorf("%s is %.64q, which is no address to probe; set BOURSE_PROBES for serve, or pass -at",
			variableOf(option), address)
	}
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host = "localhost"
	}
	return "http://" + net.JoinHostPort(host, port), nil
}
