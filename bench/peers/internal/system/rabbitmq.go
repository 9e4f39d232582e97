package system

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/boursemq/bourse/bench/peers/internal/process"
)

// rabbitVersion reads the version from the name of the application's directory. Asking rabbitmqctl would start an epmd that stays.
func rabbitVersion(_ context.Context, path string) (string, error) {
	script, err := filepath.EvalSymlinks(path)
	if err != nil {
		return "", err
	}
	// Debian links to a script of the installation, or to one that lies above all installed versions.
	for _, pattern := range []string{"../plugins/rabbit-[0-9]*", "../lib/rabbitmq_server-*/plugins/rabbit-[0-9]*"} {
		if found, _ := filepath.Glob(filepath.Join(filepath.Dir(script), pattern)); len(found) > 0 {
			return versionPattern.FindString(filepath.Base(found[0])), nil
		}
	}
	return "", errors.New("its plugins are not beside it")
}

// rabbitCluster is what the nodes of one start share.
type rabbitCluster struct {
	*Running
	names    []string
	password string
	environ  []string
}

// startRabbitMQ returns a set-up of n nodes with an epmd of their own. No configuration of the machine is read.
func startRabbitMQ(n int) func(context.Context, *Running) (client, error) {
	return func(ctx context.Context, r *Running) (client, error) {
		if strings.ContainsAny(r.server.path, " \t") {
			return nil, &MissingError{"RabbitMQ's scripts do not work in a path with spaces; install it elsewhere with -servers"}
		}
		ports, err := process.Ports(1 + 2*n)
		if err != nil {
			return nil, err
		}
		c := &rabbitCluster{Running: r, password: rand.Text()}
		for i := range n {
			c.names = append(c.names, fmt.Sprintf("rabbit%d@localhost", i+1))
		}
		if err := c.startEpmd(ctx, ports[2*n]); err != nil {
			return nil, err
		}
		var urls []string
		var first *process.Process
		for i := range n {
			p, err := c.startNode(i, ports[i], ports[n+i])
			if err != nil {
				return nil, err
			}
			urls = append(urls, amqpURL(c.password, process.Address(ports[i])))
			if i == 0 {
				first = p
			}
		}
		if err := c.await(ctx, urls); err != nil {
			return nil, err
		}
		return newAMQPClient(r, urls, first.Crash), nil
	}
}

func (c *rabbitCluster) startEpmd(ctx context.Context, port int) error {
	dir := c.group.Dir
	c.environ = []string{
		"PATH=" + filepath.Dir(c.server.path) + ":" + os.Getenv("PATH"), "HOME=" + dir, "LANG=C.UTF-8",
		"ERL_EPMD_ADDRESS=127.0.0.1", "ERL_EPMD_PORT=" + strconv.Itoa(port),
		"ERL_FLAGS=-kernel inet_dist_use_interface {127,0,0,1}",
		"RABBITMQ_CONF_ENV_FILE=" + filepath.Join(dir, "none"), "RABBITMQ_ADVANCED_CONFIG_FILE=" + filepath.Join(dir, "none.config"),
	}
	// Nodes that start together would each make a cookie.
	if err := os.WriteFile(filepath.Join(dir, ".erlang.cookie"), []byte(rand.Text()), 0o400); err != nil {
		return err
	}
	epmd, err := exec.LookPath(c.server.beside("epmd"))
	if err != nil {
		epmd = "epmd"
	}
	cmd := exec.Command(epmd)
	cmd.Env = c.environ
	if _, err := c.group.Start("epmd", cmd, syscall.SIGKILL); err != nil {
		return err
	}
	// A node that finds no epmd starts one as a daemon.
	return c.group.Await(ctx, "epmd", func(context.Context) error {
		conn, err := net.Dial("tcp", process.Address(port))
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

func (c *rabbitCluster) startNode(i, amqpPort, erlangPort int) (*process.Process, error) {
	name := fmt.Sprint("rabbit", i+1)
	base := filepath.Join(c.group.Dir, name)
	config := []string{
		"listeners.tcp.1 = " + process.Address(amqpPort), "default_user = " + amqpUser, "default_pass = " + c.password,
		"queue_leader_locator = client-local", "log.console = true", "log.console.level = warning", "log.file = false",
	}
	if len(c.names) > 1 {
		config = append(config, "cluster_formation.peer_discovery_backend = classic_config")
		for j, name := range c.names {
			config = append(config, fmt.Sprintf("cluster_formation.classic_config.nodes.%d = %s", j+1, name))
		}
	}
	if err := os.WriteFile(base+".conf", []byte(strings.Join(config, "\n")+"\n"), 0o600); err != nil {
		return nil, err
	}
	cmd := exec.Command(c.server.path, "-noinput")
	cmd.Env = slices.Concat(c.environ, []string{
		"RABBITMQ_NODENAME=" + c.names[i], "RABBITMQ_DIST_PORT=" + strconv.Itoa(erlangPort), "RABBITMQ_CONFIG_FILE=" + base + ".conf",
		"RABBITMQ_MNESIA_BASE=" + nodeDir(c.group.Dir, i), "RABBITMQ_LOG_BASE=" + base,
		"RABBITMQ_ENABLED_PLUGINS_FILE=" + base + ".plugins", "ERL_CRASH_DUMP=" + base + ".dump",
		"RABBITMQ_ALLOW_INPUT=1", // makes the script exec the virtual machine, so that a signal reaches that
	})
	return c.group.Start(name, cmd, syscall.SIGKILL)
}

// await returns when all nodes take connections and are one cluster. A queue that is declared earlier would get fewer replicas.
func (c *rabbitCluster) await(ctx context.Context, urls []string) error {
	for _, url := range urls {
		err := c.group.Await(ctx, "RabbitMQ", func(context.Context) error {
			conn, err := amqp091.Dial(url)
			if err != nil {
				return err
			}
			return conn.Close()
		})
		if err != nil {
			return err
		}
	}
	if len(urls) == 1 {
		return nil
	}
	cmd := exec.CommandContext(ctx, c.server.beside("rabbitmqctl"), "-n", c.names[0], "await_online_nodes", strconv.Itoa(len(urls)))
	cmd.Env = c.environ
	_, err := process.Output(cmd)
	return err
}
