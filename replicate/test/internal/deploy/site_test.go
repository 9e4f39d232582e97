//go:build linux && long

package deploy

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/boursemq/bourse/replicate/test/internal/faults/world"
)

// site is the network and the disk of a scenario. Its methods may be called concurrently.
type site struct {
	dir        string
	began      time.Time
	transcript *os.File
	ipv6       bool // set before the first address is made

	mu        sync.Mutex // guards below; leaf
	world     *world.Namespaces
	names     map[string][]netip.Addr
	addresses int // how many the bridge has
}

// network is the network namespace of a pod.
type network struct {
	machine netip.Addr // its name in the world
	ip      netip.Addr
	path    string
}

func newSite(dir string) *site {
	const transcript = 3 // see play
	syscall.CloseOnExec(transcript)
	syscall.Umask(0o022)
	s := &site{dir: dir, began: time.Now(), transcript: os.NewFile(transcript, "transcript"), names: map[string][]netip.Addr{}}
	s.world = world.NewNamespaces(dir)
	must(os.Chmod(s.hostsFile(), 0o644))
	run("ip", "link", "set", "lo", "up")
	run("ip", "link", "set", "bridge", "address", "02:00:00:00:00:01") // or it would change with the ports
	run("ip", "link", "set", "bridge", "type", "bridge", "mcast_snooping", "0")
	return s
}

func (s *site) hostsFile() string { return filepath.Join(s.dir, "hosts") }

func (s *site) newDir(name string) string {
	dir, err := os.MkdirTemp(s.dir, name+"-")
	must(err, os.Chmod(dir, 0o755))
	return dir
}

// assign gives an interface an address of the site's family. With IPv6 it is derived from the given one.
func (s *site) assign(v4 netip.Addr, device string, options ...string) netip.Addr {
	address, suffix := v4, []string{v4.String() + "/16"}
	if s.ipv6 {
		address = netip.MustParseAddr(fmt.Sprintf("fd00:83::%d:%d", v4.As4()[2], v4.As4()[3]))
		suffix = []string{address.String() + "/64", "nodad"}
	}
	run("ip", slices.Concat(options, []string{"address", "replace", "dev", device}, suffix)...)
	return address
}

// newAddress returns an address at which this process can listen for the containers.
func (s *site) newAddress() netip.Addr {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.addresses++
	return s.assign(netip.AddrFrom4([4]byte{10, 83, 200, byte(s.addresses)}), "bridge")
}

func (s *site) newNetwork() *network {
	s.mu.Lock()
	defer s.mu.Unlock()
	machine := s.world.NewMachine()
	name := s.world.Namespace(machine)
	return &network{machine: machine, ip: s.assign(machine, "eth0", "-n", name), path: "/run/netns/" + name}
}

func (s *site) setLink(n *network, up bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.world.SetLink(n.machine, up)
}

func (s *site) setName(name string, addresses ...netip.Addr) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Equal(s.names[name], addresses) {
		s.names[name] = addresses
		s.world.SetName(name, addresses...)
	}
}

// logf writes to the transcript.
func (s *site) logf(format string, args ...any) {
	fmt.Fprintf(s.transcript, "%6.1f %s\n", time.Since(s.began).Seconds(), strings.TrimSpace(fmt.Sprintf(format, args...)))
}

// say also writes to the output of the test.
func (s *site) say(format string, args ...any) {
	s.logf("=== "+format, args...)
	fmt.Printf("%4.0f s  %s\n", time.Since(s.began).Seconds(), fmt.Sprintf(format, args...))
}

const tick = 100 * time.Millisecond

// await waits until obstacle returns "".
func await(what string, interval time.Duration, obstacle func() string) {
	for limit := time.Now().Add(*hangTimeout); ; time.Sleep(interval) {
		why := obstacle()
		if why == "" {
			return
		}
		expect(time.Now().Before(limit), "gave up waiting for %s: %s", what, why)
	}
}

// unless returns the obstacle of a wait for a condition.
func unless(done bool, format string, args ...any) string {
	if done {
		return ""
	}
	return fmt.Sprintf(format, args...)
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
