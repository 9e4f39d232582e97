package cluster

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
)

// Goal: a node has its directory for itself, and refuses one that is not its own.

const testSecret = "3q2+7wAAtest+only+AAAAyv66vgAAAAAAAAAAAAAAA="

func good(t *testing.T) replicate.Config {
	return replicate.Config{
		NodeID:           2,
		RaftAddress:      "127.0.0.1:7002",
		Members:          map[uint64]string{1: "127.0.0.1:7001", 2: "127.0.0.1:7002", 3: "localhost:7003"},
		Dir:              t.TempDir(),
		InsecureLoopback: true,
	}
}

func TestDirectory(t *testing.T) {
	c := newCluster(t)
	cfg := c.cfgs[0]
	if err := c.start(); err != nil {
		t.Fatal(err)
	}
	n := c.nodes[0]
	_ = c.nodes[1].Close()
	if _, err := replicate.Start(cfg); !errors.Is(err, bourse.ErrDirInUse) {
		t.Errorf("a second start in the same directory: %v", err)
	}
	for range 2 {
		if err := n.Close(); err != nil {
			t.Errorf("Close: %v", err)
		}
	}
	busy, err := net.Listen("tcp4", cfg.RaftAddress)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := replicate.Start(cfg); err == nil || errors.Is(err, bourse.ErrStorage) {
		t.Errorf("start on a busy port: %v", err)
	}
	_ = busy.Close()
	moved := cfg
	moved.RaftAddress = c.cfgs[1].RaftAddress
	moved.NodeID = 2
	if _, err := replicate.Start(moved); !errors.Is(err, bourse.ErrForeignDir) {
		t.Errorf("start as another node: %v", err)
	}
	for _, nobodys := range []string{"lost+found", ".Trash-1000"} { // as on a volume of its own
		if err := os.Mkdir(filepath.Join(cfg.Dir, nobodys), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := datadir.Adopt(cfg.Dir); err != nil {
		t.Errorf("on a volume of its own: %v", err)
	}
	if err := os.CopyFS(filepath.Join(cfg.Dir, "photos"), fstest.MapFS{"a.jpg": {}}); err != nil {
		t.Fatal(err)
	}
	if _, err := replicate.Start(cfg); !errors.Is(err, bourse.ErrForeignDir) {
		t.Errorf("start beside a folder of somebody else: %v", err)
	}
}

// childDir is the directory of TestDirectoryChild.
const childDir = "BOURSE_NODE_DIR"

// TestDirectoryChild is not a test of its own.
func TestDirectoryChild(t *testing.T) {
	dir := os.Getenv(childDir)
	if dir == "" {
		t.Skip("runs in a process of its own")
	}
	cfg := good(t)
	cfg.Dir = dir
	cfg.RaftAddress = os.Getenv(childDir + "_ADDRESS")
	cfg.Members = map[uint64]string{cfg.NodeID: cfg.RaftAddress}
	n, err := replicate.Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	fmt.Println("started")
	_, _ = io.Copy(io.Discard, os.Stdin) // until the parent has seen enough, or has ended
	_ = n.Close()
}

func TestDirectoryOfAnotherProcess(t *testing.T) {
	c := newCluster(t)
	cfg := c.cfgs[0]
	child := exec.Command(os.Args[0], "-test.run", "^TestDirectoryChild$")
	child.Env = append(os.Environ(), childDir+"="+cfg.Dir, childDir+"_ADDRESS="+cfg.RaftAddress)
	in, err1 := child.StdinPipe()
	out, err2 := child.StdoutPipe()
	if err := errors.Join(err1, err2, child.Start()); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	for lines.Scan() && lines.Text() != "started" {
		t.Log(lines.Text())
	}
	if _, err := replicate.Start(cfg); !errors.Is(err, bourse.ErrDirInUse) {
		t.Errorf("start in the directory of another process: %v", err)
	}
	err := datadir.AdoptAs(cfg.Dir, "new-pod", func(func() error) error { return errors.New("the directory is changed") })
	if !errors.Is(err, bourse.ErrDirInUse) {
		t.Errorf("the same on another host: %v", err)
	}
	_ = in.Close()
	for lines.Scan() { // Wait must come after the last line
	}
	if err := child.Wait(); err != nil {
		t.Error(err)
	}
}

// A node stays in the directory that it was started in, also if its path leads elsewhere later, and has it for itself.
func TestDirectoryBehindALink(t *testing.T) { simulate(t, testDirectoryBehindALink) }

func testDirectoryBehindALink(t *testing.T) {
	base := t.TempDir()
	at := func(name string) string { return filepath.Join(base, name) }
	if err := errors.Join(os.Mkdir(at("v1"), 0o700), os.Mkdir(at("v2"), 0o700), os.Symlink("v1", at("current"))); err != nil {
		t.Skip(err)
	}
	c := newCluster(t)
	c.cfgs[0].Dir = at("current/data")
	if err := c.start(); err != nil {
		t.Fatal(err)
	}
	other := c.cfgs[0]
	other.Dir = at("v1/data")
	if _, err := replicate.Start(other); !errors.Is(err, bourse.ErrDirInUse) {
		t.Errorf("a second start by another path: %v", err)
	}
	if datadir.Claim(at("current/data")) {
		t.Error("a second claim by a path that is not resolved, as behind a mount")
	}
	if err := errors.Join(os.Symlink("v2", at("next")), os.Rename(at("next"), at("current"))); err != nil {
		t.Fatal(err)
	}
	if _, err := c.nodes[0].Open(t.Context(), 1, enginetest.NewMachine()); err != nil {
		t.Errorf("a group behind the switched link: %v", err)
	}
	if entries, err := os.ReadDir(at("v2")); err != nil || len(entries) > 0 {
		t.Errorf("in the directory of somebody else: %v, %v", entries, err)
	}
}
