package cli

// Goal: one rule decides for every listener of both programs whether it may leave loopback. Method: the options are crossed, and only
// parsed. No port is bound.

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const repository = "../../"

// serveFlagsByProgram returns the options of both commands named serve. A test of bourse-node keeps its file up to date.
func serveFlagsByProgram(t *testing.T) map[string][]Flag {
	text, err := os.ReadFile(repository + "replicate/cmd/bourse-node/testdata/commands.json")
	require.NoError(t, err)
	var commands []Command
	require.NoError(t, json.Unmarshal(text, &commands))
	ofNode, _ := commandNamed(commands, "serve")
	for i, f := range ofNode.Flags {
		ofNode.Flags[i].Default = ""
		if f.Arg == "" {
			ofNode.Flags[i].Default = false
		}
	}
	return map[string][]Flag{"bourse": serveCommand.Flags, "bourse-node": WithVariables(ServeFlags, ofNode.Flags)}
}

// parseServeOf parses the command line of a program's serve, which has those flags.
func parseServeOf(program string, flags []Flag, args string) (serveConfig, error) {
	c := Bourse().newCall(console{ctx: ctx}, Command{Name: "serve", Flags: flags}, strings.Fields(args))
	c.servesNode = program == "bourse-node"
	return parseServe(c)
}

func TestEveryListenerHasTheRuleForPlaintext(t *testing.T) {
	t.Setenv("BOURSE_SECRET", testSecret)
	t.Setenv("BOURSE_LOGIN", "ops:password")
	t.Setenv("BOURSE_AMQP_LOGINS", "bob:password")
	cert, key, _ := certificate(t)
	withTLS := func(option string) string {
		return fmt.Sprintf("-%[1]s-cert %[2]s -%[1]s-key %[3]s", option, cert, key)
	}
	const (
		amqpOn   = " -amqp " + anyPort
		others   = "-insecure-http -insecure-amqp" + amqpOn
		refused  = false
		accepted = true
	)
	// For each listener: further options, and what happens with them beyond loopback.
	listeners := map[string]map[string]bool{
		"listen":      {"": accepted}, // always TLS
		"raft-listen": {"": accepted}, // always TLS
		"advertise":   {"": accepted}, // of the same listener
		"probes":      {"": accepted}, // neither logins nor messages
		"amqps":       {withTLS("amqp"): accepted},
		"http": {
			"": refused, "-insecure-amqp" + amqpOn: refused, "-insecure-http=false": refused,
			"-insecure-http": accepted, withTLS("http"): accepted, "-no-ui": accepted,
		},
		"amqp": {
			"": refused, "-insecure-http": refused, "-amqps :5671 " + withTLS("amqp"): refused,
			"-insecure-amqp": accepted, withTLS("amqp"): accepted,
		},
		"management": {
			amqpOn: refused, others: refused, withTLS("amqp") + amqpOn: refused,
			"-insecure-management" + amqpOn: accepted, withTLS("management") + amqpOn: accepted,
		},
	}
	local := []string{"127.0.0.1:1", "[::1]:1"}
	addresses := append([]string{":1", "0.0.0.0:1", "[::]:1", "192.0.2.1:1"}, local...)
	users := []string{"", "-definitions " + saved(t, shopDefinitions) + " -vhost shop"}

	for program, flags := range serveFlagsByProgram(t) {
		for _, f := range flags {
			if option, ok := strings.CutPrefix(f.Name, "insecure-"); ok {
				require.Contains(t, listeners, option, "-%s belongs to no listener", f.Name)
			}
			if !strings.HasPrefix(f.Arg, "HOST:PORT") {
				continue
			}
			require.Contains(t, listeners, f.Name, "add the listener to exposures, and to this table")
			for options, beyondLoopback := range listeners[f.Name] {
				for _, address := range addresses {
					for _, from := range users {
						args := fmt.Sprintf("-dir unused -%s %s %s %s", f.Name, address, options, from)
						_, err := parseServeOf(program, flags, args)
						if beyondLoopback == accepted || slices.Contains(local, address) {
							require.NoError(t, err, "%s serve %s", program, args)
						} else {
							require.ErrorContains(t, err, "or -insecure-"+f.Name, "%s serve %s", program, args)
						}
					}
				}
			}
		}
	}
}
