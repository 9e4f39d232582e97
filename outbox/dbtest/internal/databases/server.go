package databases

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"
)

// nobody is the user and the group of the servers if the tests run as root, which PostgreSQL refuses.
const nobody = 65534

// server is a database server with its data.
type server struct {
	*product
	installation
	dir string // has the data, the socket and the log

	preload string        // the library of PrepareStall, or ""
	process *os.Process   // nil while it is down
	exited  chan struct{} // closed when process has ended
}

// newServer initializes a server in a temporary directory, and starts it.
func newServer(ctx context.Context, p *product, prefixes []string) (*server, error) {
	found, err := p.find(searchPath(prefixes))
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "bourse-db-") // only its owner can reach the socket
	if err != nil {
		return nil, err
	}
	s := &server{product: p, installation: found, dir: dir}
	if os.Geteuid() == 0 {
		err = os.Chown(dir, nobody, nobody)
	}
	if err == nil {
		err = s.prepare()
	}
	if err == nil {
		err = s.start(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, s.remove())
	}
	return s, nil
}

func (s *server) prepare() error {
	if s.initialize != nil {
		return s.runToEnd(s.initialize)
	}
	return os.WriteFile(filepath.Join(s.dir, "settings"), []byte(strings.ReplaceAll(s.settings, "$DIR", s.dir)), 0o644)
}

// launch starts a program of the product, with its output in the log. It closes exited when cmd.ProcessState is set.
func (s *server) launch(words []string) (cmd *exec.Cmd, exited chan struct{}, err error) {
	log, err := os.Create(filepath.Join(s.dir, "log"))
	if err != nil {
		return nil, nil, err
	}
	defer func() { _ = log.Close() }() // only the child writes it
	cmd = exec.Command(s.program(words[0]))
	for _, word := range words[1:] {
		cmd.Args = append(cmd.Args, strings.NewReplacer("$DIR", s.dir, "$PREFIX", s.prefix).Replace(word))
	}
	cmd.Dir = s.dir
	if s.preload != "" {
		cmd.Env = append(os.Environ(), "LD_PRELOAD="+s.preload)
	}
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: s.quit}
	if os.Geteuid() == 0 {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	}
	started := make(chan error)
	exited = make(chan struct{})
	go func() { // ends with the child
		// Pdeathsig fires when the thread that has started the child ends, so this goroutine keeps that thread.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread() // or the thread would end, and with it other children that it has started
		defer close(exited)
		err := cmd.Start()
		started <- err
		if err == nil {
			_ = cmd.Wait() // ProcessState says how it ended
		}
	}()
	err = <-started
	if errors.Is(err, os.ErrPermission) {
		err = fmt.Errorf("%w; under root the servers run as the user nobody, who must be able to reach them and TMPDIR", err)
	}
	return cmd, exited, err
}

func (s *server) runToEnd(words []string) error {
	cmd, exited, err := s.launch(words)
	if err != nil {
		return err
	}
	<-exited
	if !cmd.ProcessState.Success() {
		return s.failure(fmt.Errorf("%s: %v", words[0], cmd.ProcessState))
	}
	return nil
}

// start starts the server, and waits until it answers.
func (s *server) start(ctx context.Context) error {
	cmd, exited, err := s.launch(s.run)
	if err != nil {
		return err
	}
	s.process = cmd.Process
	s.exited = exited
	for {
		err := s.exec(ctx, "SELECT 1")
		if err == nil {
			return nil
		}
		select {
		case <-exited:
			s.process = nil
			return s.failure(fmt.Errorf("it has ended: %v", cmd.ProcessState))
		case <-ctx.Done():
			return s.failure(fmt.Errorf("it does not answer: %w", err))
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// failure adds the end of the log to err.
func (s *server) failure(err error) error {
	log, _ := os.ReadFile(filepath.Join(s.dir, "log")) // err tells something without it
	return fmt.Errorf("%s: %w\n%s", s.title, err, log[max(0, len(log)-3000):])
}

// exec runs a statement on a connection of its own, since the server may have been killed after the previous one.
func (s *server) exec(ctx context.Context, statement string) error {
	db, err := sql.Open(s.driver, s.dsn(s.dir, s.admin))
	if err != nil {
		return err
	}
	_, err = db.ExecContext(ctx, statement)
	return errors.Join(err, db.Close())
}

// kill ends the server and its descendants with SIGKILL.
func (s *server) kill() error {
	if s.process == nil {
		return nil
	}
	err := killTree(s.process)
	if err != nil {
		return s.failure(fmt.Errorf("kill: %w", err))
	}
	<-s.exited
	s.process = nil
	return os.RemoveAll(s.stallTrigger())
}

// remove ends the server, and deletes its directory.
func (s *server) remove() error {
	if s.process != nil {
		_ = s.process.Signal(s.quit) // the only error is that it has ended
		<-s.exited
	}
	return os.RemoveAll(s.dir)
}
