//go:build linux

package clienttest

// Goal: applications that were written for RabbitMQ behave the same. Method: each scenario runs on RabbitMQ, on one process and on a node
// of a cluster, and must print the same transcript. A scenario waits without timeouts, and uses names that no other uses.

import (
	"crypto/rand"
	"flag"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

var (
	tools  = flag.String("tools", "", "the `directory` into which .ci/amqp-clients has installed RabbitMQ, Celery and the packages of npm")
	record = flag.Bool("record", false, "write the transcripts that RabbitMQ produces to testdata")
)

// python is Debian's, which has Debian's libraries. Another one may come first on PATH.
const python = "/usr/bin/python3"

func TestScenarios(t *testing.T) {
	if *tools == "" {
		t.Skip("it needs RabbitMQ and eight client libraries, which .ci/check amqp/libraries installs")
	}
	for _, broker := range []struct {
		name  string
		start func(*testing.T) (url string)
	}{
		{"RabbitMQ", startRabbitMQ},
		{"single", func(t *testing.T) string { return startSingle(t)[0].url }},
		{"cluster", func(t *testing.T) string { return startCluster(t)[0].url }},
		{"cluster with -fast-transient", func(t *testing.T) string { return startClusterWith(t, "-fast-transient")[0].url }},
	} {
		t.Run(broker.name, func(t *testing.T) {
			url, condaPython := broker.start(t), filepath.Join(*tools, "bin", "python")
			for name, command := range map[string][]string{
				"pika":           {python, "pika_scenario.py"},
				"aiopika":        {python, "aiopika_scenario.py"},
				"bunny":          {"ruby", "bunny_scenario.rb"},
				"phpamqplib":     {"php", "phpamqplib_scenario.php"},
				"symfony":        {"php", "symfony_scenario.php"},
				"amqplib":        {"node", "amqplib_scenario.cjs"},
				"nestjs":         {"node", "nestjs_scenario.cjs"},
				"celery_classic": {condaPython, "celery_scenario.py", "classic"},
				"celery_quorum":  {condaPython, "celery_scenario.py", "quorum"},
				"celery_timeout": {condaPython, "celery_timeout_scenario.py"},
			} {
				t.Run(name, func(t *testing.T) {
					t.Parallel()
					got, file := runScript(t, url, command[0], command[1], command[2:]...), filepath.Join("testdata", name+".txt")
					if *record && broker.name == "RabbitMQ" {
						require.NoError(t, os.WriteFile(file, []byte(got), 0o644))
					}
					want, err := os.ReadFile(file)
					require.NoError(t, err)
					require.Equal(t, string(want), got)
				})
			}
		})
	}
}

// runScript runs a script of testdata in an empty directory, and returns what it has printed.
func runScript(t *testing.T, url, interpreter, script string, args ...string) string {
	t.Helper()
	script, err := filepath.Abs(filepath.Join("testdata", script))
	require.NoError(t, err)
	ctx, cancel := testenv.Context(t.Context())
	defer cancel()
	cmd := exec.Command(interpreter, append([]string{script}, args...)...)
	cmd.Dir = t.TempDir()
	cmd.Env = []string{
		"AMQP_URL=" + url, "PATH=" + os.Getenv("PATH"), "LANG=C.UTF-8", "NODE_PATH=" + filepath.Join(*tools, "node_modules"),
		"PYTHONUNBUFFERED=1", "PYTHONDONTWRITEBYTECODE=1",
	}
	out, err := os.Create(filepath.Join(t.TempDir(), "transcript")) // not a pipe, which a child that is left over would hold open
	require.NoError(t, err)
	defer out.Close()
	cmd.Stdout = out
	p := start(t, filepath.Base(script), cmd)
	select {
	case <-p.exited:
	case <-ctx.Done():
		t.Errorf("the script has not ended within %v", testenv.Limit)
	}
	p.kill()
	transcript, err := os.ReadFile(out.Name())
	require.NoError(t, err)
	require.NoError(t, p.err, "it has printed:\n%s", transcript)
	return string(transcript)
}

func startRabbitMQ(t *testing.T) (url string) {
	url, _ = startRabbitMQFrom(t, filepath.Join(*tools, "bin"), "", "")
	return url
}

// startRabbitMQFrom starts the RabbitMQ in bin with an epmd of its own, both on loopback. It reads no configuration of the machine. plugins
// is a list with commas, and settings are lines for rabbitmq.conf.
func startRabbitMQFrom(t *testing.T, bin, plugins, settings string) (url string, server *process) {
	dir, password := t.TempDir(), rand.Text()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "plugins"), []byte("["+plugins+"]."), 0o600))
	address, epmd, distribution := freeAddress(t), freeAddress(t), freeAddress(t)
	port := func(address string) string { return strings.TrimPrefix(address, "127.0.0.1:") }
	config := "listeners.tcp.1 = " + address + "\ndefault_user = test\ndefault_pass = " + password +
		"\nlog.console = true\nlog.console.level = warning\nlog.file = false\nhandshake_timeout = 300000\n"
	require.NoError(t, os.WriteFile(filepath.Join(dir, "rabbitmq.conf"), []byte(config+settings), 0o600))
	run := func(name string, args ...string) *process {
		if path, err := exec.LookPath(filepath.Join(bin, name)); err == nil { // Debian's epmd is on PATH instead
			name = path
		}
		cmd := exec.Command(name, args...)
		cmd.Dir = dir
		cmd.Env = []string{
			"PATH=" + bin + ":" + os.Getenv("PATH"), "HOME=" + dir, "LANG=C.UTF-8",
			"ERL_EPMD_ADDRESS=127.0.0.1", "ERL_EPMD_PORT=" + port(epmd), "ERL_FLAGS=-kernel inet_dist_use_interface {127,0,0,1}",
			"RABBITMQ_NODENAME=rabbit@localhost", "RABBITMQ_DIST_PORT=" + port(distribution),
			"RABBITMQ_CONFIG_FILE=" + dir + "/rabbitmq.conf", "RABBITMQ_ADVANCED_CONFIG_FILE=" + dir + "/none.config",
			"RABBITMQ_CONF_ENV_FILE=" + dir + "/none", "RABBITMQ_ENABLED_PLUGINS_FILE=" + dir + "/plugins",
			"RABBITMQ_MNESIA_BASE=" + dir, "RABBITMQ_LOG_BASE=" + dir,
			"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=-rabbit channel_tick_interval 500", // how often it checks consumer timeouts
			"RABBITMQ_ALLOW_INPUT=1", // makes the script exec the virtual machine
		}
		return start(t, name, cmd)
	}
	await := func(p *process, address string) {
		poll(t, "a listener at "+address, func() bool {
			require.True(t, p.running(), "%v has ended", p.cmd)
			conn, err := net.Dial("tcp", address)
			return err == nil && conn.Close() == nil
		})
	}
	await(run("epmd"), epmd) // a node that finds no epmd starts one as a daemon
	server = run("rabbitmq-server", "-noinput")
	await(server, address)
	return "amqp://test:" + password + "@" + address + "/%2F", server
}
