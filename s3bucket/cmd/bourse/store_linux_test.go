package main

// The tests of this package run real processes: SeaweedFS, and this test binary as the program. All of them get fixed credentials and a
// loopback endpoint, and inherit no variable but PATH.

import (
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

var weed = flag.String("weed", "", "the `program` of SeaweedFS, as from .ci/tool weed")

func TestMain(m *testing.M) {
	switch filepath.Base(os.Args[0]) {
	case "bourse":
		main()
	case "service":
		serviceMain()
	}
	os.Exit(m.Run())
}

// machine is a working directory with a running store, which has the bucket "jobs".
type machine struct {
	dir, bin    string
	environment []string
}

// pageBlocks returns the blocks named bash of the manual's page. The first one starts the store.
func pageBlocks(t *testing.T) (blocks []string) {
	page, err := os.ReadFile("../../../docs/topics/bucket.md")
	require.NoError(t, err)
	for _, match := range regexp.MustCompile("(?s)```bash\n(.*?)```").FindAllSubmatch(page, -1) {
		blocks = append(blocks, string(match[1]))
	}
	require.NotEmpty(t, blocks)
	return blocks
}

// freePorts returns different ports that are not in use.
func freePorts(t *testing.T, n int) (ports []int) {
	for range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		defer l.Close()
		ports = append(ports, l.Addr().(*net.TCPAddr).Port)
	}
	return ports
}

// newMachine starts the store as the manual does, but on free ports.
func newMachine(t *testing.T) *machine {
	if *weed == "" {
		t.Skip("it needs -weed")
	}
	m := &machine{dir: t.TempDir(), bin: t.TempDir()}
	self, err := os.Executable()
	require.NoError(t, err)
	require.NoError(t, os.Symlink(self, filepath.Join(m.bin, "bourse")))
	require.NoError(t, os.Symlink(self, filepath.Join(m.bin, "service")))
	require.NoError(t, os.Symlink(*weed, filepath.Join(m.bin, "weed")))
	m.environment = []string{"PATH=" + m.bin + ":" + os.Getenv("PATH"), "HOME=" + m.dir, "TMPDIR=" + m.dir}

	options := " -s3 -s3.port.iceberg=0"
	ports := freePorts(t, 8)
	for i, service := range []string{"s3", "master", "volume", "filer"} {
		options += fmt.Sprintf(" -%s.port=%d -%[1]s.port.grpc=%[3]d", service, ports[2*i], ports[2*i+1])
	}
	script := pageBlocks(t)[0]
	for _, needed := range []string{"-master.telemetry=false", "-ip=127.0.0.1", "AWS_ENDPOINT_URL=http://127.0.0.1:8333", " -s3 "} {
		require.Contains(t, script, needed)
	}
	script = strings.NewReplacer(" -s3 ", options+" ", ":8333", fmt.Sprint(":", ports[0])).Replace(script)
	// The shell stays, so that it ends the store if the test binary dies.
	shell := m.start(t, "bash", "-ec", "trap 'kill -9 0' EXIT\n"+script+"env; echo started; wait")
	testenv.Until(t, func() bool { return shell.hasExited() || strings.HasSuffix(shell.output(), "started\n") }, "the store")
	exported := regexp.MustCompile(`(?m)^AWS_.*`).FindAllString(shell.output(), -1)
	require.Len(t, exported, 3, shell.output())
	m.environment = append(m.environment, exported...)
	m.environment = append(m.environment, "AWS_EC2_METADATA_DISABLED=true")
	return m
}

// process is a command whose output goes to a file.
type process struct {
	cmd    *exec.Cmd
	log    string
	exited chan struct{}
}

// start starts a process. The end of the test kills it, and all that it has started.
func (m *machine) start(t *testing.T, program string, args ...string) *process {
	log, err := os.CreateTemp(m.dir, "log")
	require.NoError(t, err)
	defer log.Close()
	p := &process{cmd: exec.Command(program, args...), log: log.Name(), exited: make(chan struct{})}
	p.cmd.Dir = m.dir
	p.cmd.Env = m.environment
	p.cmd.Stdout = log
	p.cmd.Stderr = log
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
	require.NoError(t, p.cmd.Start())
	go func() { // ends with the process; the cleanup waits
		defer close(p.exited)
		p.cmd.Wait()
	}()
	t.Cleanup(func() {
		if program == "bash" || !p.hasExited() {
			syscall.Kill(-p.cmd.Process.Pid, syscall.SIGKILL)
		}
		<-p.exited
		require.NotRegexp(t, `demo-(key|secret)`, regexp.MustCompile(`(?m)^AWS_.*`).ReplaceAllString(p.output(), ""))
	})
	return p
}

func (p *process) output() string {
	text, _ := os.ReadFile(p.log)
	return string(text)
}

func (p *process) hasExited() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

func (p *process) stop(t *testing.T, signal syscall.Signal) {
	require.NoError(t, p.cmd.Process.Signal(signal), p.output())
	testenv.Until(t, p.hasExited, "the end of a process")
}

// run runs a script, which must succeed, and returns its output.
func (m *machine) run(t *testing.T, script string) string {
	p := m.start(t, "bash", "-euo", "pipefail", "-c", script)
	testenv.Until(t, p.hasExited, script)
	require.Zero(t, p.cmd.ProcessState.ExitCode(), "%s\n%s", script, p.output())
	return p.output()
}
