package replicate

// The machines of the fault loop: a network namespace for each, a hosts file in place of DNS, small volumes, and credentials.

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"maps"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
)

const (
	volumeBytes = 400 << 20
	hostsCache  = 5 * time.Second // how long Go's resolver may use an old hosts file
)

// faultMachine is a network namespace on the bridge. Its number is the last byte of its IP address.
type faultMachine int

func (m faultMachine) space() string { return fmt.Sprint("machine", int(m)) }
func (m faultMachine) ip() string    { return faultIP(int(m)).String() }

// faultNames are the DNS names that the certificate of a node is valid for. It starts with the first.
func faultNames(node uint64) []string {
	rest := fmt.Sprint(node, ".bourse.test")
	return []string{"node" + rest, "moved" + rest, "spare" + rest}
}

func faultRun(name string, args ...string) error {
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, out)
	}
	return nil
}

func (l *faultLoop) ip(format string, args ...any) {
	l.t.Helper()
	l.must(faultRun("ip", strings.Fields(fmt.Sprintf(format, args...))...))
}

// isolate moves the goroutine of the test, and so the processes that it starts, into a mount namespace of its own. All mounts and network
// namespaces then end with the test, even if it is killed. Only this goroutine sees them.
func (l *faultLoop) isolate() {
	runtime.LockOSThread() // never unlocked, so the thread ends with the test
	l.must(syscall.Unshare(syscall.CLONE_NEWNS))
	l.must(syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, ""))

	// A copy of another test's mount would keep its file system alive after that test has unmounted it.
	mounts, err := os.ReadFile("/proc/thread-self/mounts")
	l.must(err)
	for line := range strings.Lines(string(mounts)) {
		if point := strings.Fields(line)[1]; strings.HasPrefix(point, filepath.Join(os.TempDir(), "Test")) {
			_ = syscall.Unmount(point, syscall.MNT_DETACH) // it may have gone with the mount above it
		}
	}

	etc := l.t.TempDir()
	l.hostsFile, l.hosts = filepath.Join(etc, "hosts"), map[string]faultMachine{}
	for name, text := range map[string]string{"hosts": "", "nsswitch.conf": "hosts: files\n", "resolv.conf": "nameserver 127.0.0.1\n"} {
		l.must(os.WriteFile(filepath.Join(etc, name), []byte(text), 0o600))
		if target := filepath.Join("/etc", name); name == "hosts" || exists(target) {
			l.must(syscall.Mount(filepath.Join(etc, name), target, "", syscall.MS_BIND, ""))
		}
	}
	l.must(os.MkdirAll("/run/netns", 0o755))
	l.must(syscall.Mount("bourse", "/run/netns", "tmpfs", 0, ""))
	l.t.Cleanup(func() { l.must(syscall.Unmount("/run/netns", syscall.MNT_DETACH)) })
	l.ip("netns add hub")
	l.ip("-n hub link add bridge type bridge")
	l.ip("-n hub link set bridge up")
}

// newMachine connects a machine with an unused IP address to the bridge.
func (l *faultLoop) newMachine() faultMachine {
	if l.machines++; l.machines > 254 {
		l.t.Fatal("the network has no IP address left")
	}
	m := l.machines
	l.ip("netns add %s", m.space())
	l.ip("-n hub link add %s type veth peer name eth0 netns %[1]s", m.space())
	l.ip("-n hub link set %s master bridge up", m.space())
	l.ip("-n %s address add %s/24 dev eth0", m.space(), m.ip())
	l.ip("-n %s link set eth0 up", m.space())
	l.ip("-n %s link set lo up", m.space())
	return m
}

// resolve points a name to a machine. Machine 0 removes the name.
func (l *faultLoop) resolve(name string, m faultMachine) {
	l.hosts[name] = m
	text := "127.0.0.1 localhost\n"
	for _, name := range slices.Sorted(maps.Keys(l.hosts)) {
		if m := l.hosts[name]; m != 0 {
			text += m.ip() + " " + name + "\n"
		}
	}
	l.writeHosts(text)
}

func (l *faultLoop) writeHosts(text string) {
	// A bind mount does not follow a rename, and a reader must never see an empty file. So the file is overwritten at a fixed length.
	f, err := os.OpenFile(l.hostsFile, os.O_WRONLY, 0)
	l.must(err)
	_, err = fmt.Fprintf(f, "%-1023s\n", text)
	l.must(err, f.Close())
}

func (l *faultLoop) nft(m faultMachine, rules string) {
	l.t.Helper()
	l.must(faultRun("nsenter", "--net=/run/netns/"+m.space(), "nft", rules))
}

// drop silently discards the packets from one machine to another, until pass. No sender gets an error, as behind a router.
func (l *faultLoop) drop(from, to faultMachine) {
	l.nft(to, fmt.Sprintf("table ip %s { chain in { type filter hook input priority 0; ip saddr %s drop; }; }", from.space(), from.ip()))
}

func (l *faultLoop) pass(from, to faultMachine) { l.nft(to, "delete table ip "+from.space()) }

// between calls drop or pass for both directions between a node and each other node.
func (l *faultLoop) between(n *faultNode, change func(from, to faultMachine)) {
	for _, other := range l.others(n) {
		change(n.machine, other.machine)
		change(other.machine, n.machine)
	}
}

// newVolume mounts a small ext4 file system. It is in memory, so that filling it does not keep the real disk busy.
func (l *faultLoop) newVolume() string {
	dir := l.t.TempDir()
	l.must(syscall.Mount("bourse", dir, "tmpfs", 0, fmt.Sprint("size=", volumeBytes+1<<20)))
	l.t.Cleanup(func() { l.must(syscall.Unmount(dir, syscall.MNT_DETACH)) })
	image, volume := filepath.Join(dir, "image"), filepath.Join(dir, "volume")
	l.must(os.Mkdir(volume, 0o700), os.WriteFile(image, nil, 0o600), os.Truncate(image, volumeBytes))
	l.must(faultRun("mkfs.ext4", "-q", "-F", "-m", "0", "-b", "4096", image), faultRun("mount", "-o", "loop,noatime", image, volume))
	l.t.Cleanup(func() { l.must(faultRun("umount", volume)) })
	return volume
}

func randomSecret() string { return rand.Text() + rand.Text() }

// certify gives a node a certificate that is valid for its names only.
func (l *faultLoop) certify(c *Config, authority *ca) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	l.must(err)
	cert, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: big.NewInt(2), NotBefore: authority.cert.NotBefore, NotAfter: authority.cert.NotAfter, DNSNames: faultNames(c.NodeID),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}, authority.cert, &key.PublicKey, authority.key)
	l.must(err)
	private, err := x509.MarshalECPrivateKey(key)
	l.must(err)
	dir := l.t.TempDir()
	c.CAFile, c.CertFile, c.KeyFile = filepath.Join(dir, "ca.pem"), filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	l.must(os.WriteFile(c.CAFile, authority.pem, 0o600),
		os.WriteFile(c.CertFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o600),
		os.WriteFile(c.KeyFile, pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: private}), 0o600))
}
