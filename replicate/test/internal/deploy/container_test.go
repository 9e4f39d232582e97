//go:build linux && long

package deploy

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// container is what the processes of a container share.
type container struct {
	site     *site
	name     string // for the transcript
	hostname string
	network  *network
	image    image
	user     syscall.Credential
	env      []string // after those of the image
	mounts   []mount
	root     string // set by create
}

type mount struct {
	from, to string
	readOnly bool
}

func parseUser(text string) (user syscall.Credential) {
	_, err := fmt.Sscanf(text, "%d:%d", &user.Uid, &user.Gid)
	expect(err == nil, "the user %q is not numeric", text)
	return user
}

func bind(from, to string, readOnly bool) {
	must(syscall.Mount(from, to, "", syscall.MS_BIND, ""))
	if readOnly {
		must(syscall.Mount("", to, "", syscall.MS_BIND|syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))
	}
}

// create mounts a read-only root file system, which lasts as long as the scenario.
func (c *container) create() *container {
	expect(c.user.Uid != 0, "%s would run as root", c.name)
	c.root = c.site.newDir("root")
	run("cp", "-al", c.image.Root+"/.", c.root)
	mounts := append([]mount{{c.site.hostsFile(), "/etc/hosts", true}, {"/proc", "/proc", true}}, c.mounts...)
	for _, m := range mounts {
		info, err := os.Stat(m.from)
		must(err)
		if info.IsDir() {
			must(os.MkdirAll(c.root+m.to, 0o755))
		} else {
			must(os.MkdirAll(filepath.Dir(c.root+m.to), 0o755), os.WriteFile(c.root+m.to, nil, 0o644))
		}
	}
	bind(c.root, c.root, true)
	for _, m := range mounts {
		bind(m.from, c.root+m.to, m.readOnly)
	}
	return c
}

// process is a command in a container.
type process struct {
	cmd   *exec.Cmd
	ended chan struct{}

	mu     sync.Mutex // guards below; leaf
	output strings.Builder
}

// start runs a command, and copies its output to the transcript unless quiet is set.
func (c *container) start(quiet bool, args ...string) *process {
	env := slices.Concat(c.image.Env, c.env)
	p := &process{ended: make(chan struct{})}
	p.cmd = &exec.Cmd{Path: c.lookPath(env, args[0]), Args: args, Env: env, Dir: "/"}
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Chroot: c.root, Credential: &c.user, Pdeathsig: syscall.SIGKILL}
	output, err := p.cmd.StdoutPipe()
	must(err)
	p.cmd.Stderr = p.cmd.Stdout
	started := make(chan struct{})
	// The process inherits the namespaces of this goroutine's thread, which is never unlocked. All three end together.
	go func() {
		defer close(p.ended)
		runtime.LockOSThread()
		namespace, err := os.Open(c.network.path)
		must(err, unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET), namespace.Close())
		must(unix.Unshare(unix.CLONE_NEWUTS))
		must(unix.Sethostname([]byte(c.hostname)), unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
		err = p.cmd.Start()
		expect(err == nil, "%s cannot run %q: %v", c.name, args, err)
		close(started)
		for lines := bufio.NewReader(output); err == nil; {
			var line string
			line, err = lines.ReadString('\n')
			p.mu.Lock()
			p.output.WriteString(line)
			p.mu.Unlock()
			if !quiet && line != "" {
				c.site.logf("%s: %s", c.name, line)
			}
			expect(!strings.Contains(line, "does not know the environment variable"), "%s: %s", c.name, line)
		}
		p.cmd.Wait()
	}()
	<-started
	return p
}

func (c *container) lookPath(env []string, program string) string {
	if strings.Contains(program, "/") {
		return program
	}
	for _, dir := range filepath.SplitList(lookUp(env, "PATH")) {
		if _, err := os.Stat(filepath.Join(c.root, dir, program)); err == nil {
			return filepath.Join(dir, program)
		}
	}
	fail("%s has no %s in its PATH", c.name, program)
	return ""
}

// lookUp returns the last value of a variable.
func lookUp(env []string, name string) (value string) {
	for _, setting := range env {
		if rest, ok := strings.CutPrefix(setting, name+"="); ok {
			value = rest
		}
	}
	return value
}

// exec is docker exec.
func (c *container) exec(args ...string) (output string, status int) {
	p := c.start(true, args...)
	status = p.wait()
	return p.text(), status
}

func (c *container) mustExec(args ...string) string {
	output, status := c.exec(args...)
	expect(status == 0, "%q in %s has the status %d: %s", args, c.name, status, output)
	return output
}

func (p *process) wait() int {
	<-p.ended
	return p.cmd.ProcessState.ExitCode()
}

func (p *process) kill() {
	p.cmd.Process.Kill()
	<-p.ended
}

func (p *process) text() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.output.String()
}

// tail returns the end of the output, for a failure.
func (p *process) tail() string {
	text := p.text()
	return text[max(0, len(text)-1000):]
}
