package system

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime/pprof"
	"syscall"

	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/bench/peers/internal/delay"
	"github.com/boursemq/bourse/bench/peers/internal/process"
	"github.com/boursemq/bourse/remote"
)

// A server of bourse is this program, started again with childVariable set. It prints its address when it is ready. Then each line of
// input is the path for a CPU profile to start, or empty to end that profile, and is answered by a line.
const childVariable = "BOURSE_PEERS_SERVER"

type childConfig struct {
	Node node
	AMQP bool // with Node.Secret as the password; otherwise package remote
}

type child struct {
	*process.Process
	in  io.Writer
	out *bufio.Scanner
}

// ServeIfChild runs a server or a helper of package delay and never returns, if this process was started as one. main and TestMain must
// call it first.
func ServeIfChild() {
	delay.ServeIfChild()
	config := os.Getenv(childVariable)
	if config == "" {
		return
	}
	if err := serve(config); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

func serve(config string) error {
	var c childConfig
	if err := json.Unmarshal([]byte(config), &c); err != nil {
		return err
	}
	b, err := c.Node.open(context.Background())
	if err != nil {
		return err
	}
	var server interface{ Serve(net.Listener) error }
	if c.AMQP {
		server, err = amqp.NewServer(b, amqp.Options{Login: amqp.Users(map[string]string{amqpUser: c.Node.Secret}), Logger: silent})
	} else {
		server, err = remote.NewServer(b, remote.ServerOptions{Secret: c.Node.Secret})
	}
	if err != nil {
		return err
	}
	l, err := net.Listen("tcp", process.Address(0))
	if err != nil {
		return err
	}
	fmt.Println(l.Addr())
	ended := make(chan error, 2)
	go func() { ended <- server.Serve(l) }() // ends with the process, like the next
	go func() { ended <- profileOnRequest() }()
	return <-ended
}

func profileOnRequest() (err error) {
	var stop func() error
	for in := bufio.NewScanner(os.Stdin); err == nil && in.Scan(); {
		if path := in.Text(); path != "" {
			stop, err = profile(path)
		} else {
			err = stop()
		}
		fmt.Println()
	}
	return err
}

func profile(path string) (stop func() error, _ error) {
	f, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	if err := pprof.StartCPUProfile(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return func() error { pprof.StopCPUProfile(); return f.Close() }, nil
}

// Profile starts CPU profiles of this process and of bourse's servers. Their paths begin with prefix, which must be absolute.
func (r *Running) Profile(prefix string) (stop func() error, _ error) {
	tell := func(line func(node int) string) error {
		for i, c := range r.children {
			fmt.Fprintln(c.in, line(i+1))
			c.out.Scan() // if the server has failed or was killed, there is no profile and Close tells why
		}
		return r.group.Failure()
	}
	if err := tell(func(node int) string { return fmt.Sprintf("%s-server%d.prof", prefix, node) }); err != nil {
		return nil, err
	}
	own, err := profile(prefix + ".prof")
	return func() error { return errors.Join(own(), tell(func(int) string { return "" })) }, err
}

// startChildren starts n servers, which are a cluster unless n is 1, and returns the addresses for their clients.
func (r *Running) startChildren(ctx context.Context, n int, secret string, speakAMQP bool) (addresses []string, _ error) {
	nodes, err := r.newNodes(n, secret)
	if err != nil {
		return nil, err
	}
	for _, node := range nodes {
		if err := r.startChild(childConfig{node, speakAMQP}); err != nil {
			return nil, err
		}
	}
	ready := make(chan string, n)
	go func() { // ends at the latest when the servers are killed
		for _, c := range r.children {
			if c.out.Scan() {
				ready <- c.out.Text()
			}
		}
	}()
	err = r.group.Await(ctx, "bourse", func(context.Context) error {
		if len(ready) < n {
			return fmt.Errorf("%d of %d servers are ready", len(ready), n)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	for range n {
		addresses = append(addresses, <-ready)
	}
	return r.delays.oneHopFrom(addresses)
}

func (r *Running) startChild(c childConfig) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	config, err := json.Marshal(c)
	if err != nil {
		return err
	}
	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), childVariable+"="+string(config))
	in, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	p, err := r.group.Start(fmt.Sprint("bourse", c.Node.ID), cmd, syscall.SIGKILL)
	if err != nil {
		return err
	}
	r.children = append(r.children, &child{p, in, bufio.NewScanner(out)})
	return nil
}
