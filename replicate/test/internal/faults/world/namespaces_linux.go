package world

import (
	"fmt"
	"maps"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/boursemq/bourse/storage"
)

// Namespaces is a world of real processes. Each machine is a network namespace on a bridge, and a hosts file stands in for DNS. It needs
// root, and the programs ip, ss, nft, nsenter, mkfs.ext4 and fsfreeze.
type Namespaces struct {
	// PlainVolumes makes volumes directories on the disk of the root, for measurements. They cannot be filled, frozen or cut off.
	PlainVolumes bool
	// Program is the binary of the processes that start from now on. The default is that of this process.
	Program string

	root      string
	machines  map[netip.Addr]string // their namespaces
	names     map[string][]netip.Addr
	hostsFile string
	volumes   int
}

// Isolate makes a command start in namespaces of its own, as NewNamespaces needs. All mounts and networks then end with that process, even
// if it is killed, and none of its traffic can leave them.
func Isolate(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
}

// NewNamespaces returns a world whose files are below root. The process must have been started with Isolate.
func NewNamespaces(root string) *Namespaces {
	own, err := os.Readlink("/proc/self/ns/mnt")
	must(err)
	parents, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/mnt", os.Getppid()))
	must(err)
	if own == parents {
		panic("world: the process has no mount namespace of its own")
	}
	w := &Namespaces{root: root, machines: map[netip.Addr]string{}, names: map[string][]netip.Addr{}}
	w.hostsFile = filepath.Join(root, "hosts")
	for name, text := range map[string]string{"hosts": "", "nsswitch.conf": "hosts: files\n", "resolv.conf": "nameserver 127.0.0.1\n"} {
		must(os.WriteFile(filepath.Join(root, name), []byte(text), 0o600))
		if target := filepath.Join("/etc", name); name == "hosts" || exists(target) {
			must(syscall.Mount(filepath.Join(root, name), target, "", syscall.MS_BIND, ""))
		}
	}
	must(os.MkdirAll("/run/netns", 0o755), syscall.Mount("bourse", "/run/netns", "tmpfs", 0, ""))
	ip("link add bridge type bridge")
	ip("link set bridge up")
	return w
}

func execute(name string, args ...string) (output string) {
	out, err := exec.Command(name, args...).CombinedOutput()
	if err != nil {
		must(fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, out))
	}
	return string(out)
}

func ip(format string, args ...any) { execute("ip", strings.Fields(fmt.Sprintf(format, args...))...) }

// NewMachine implements World.
func (w *Namespaces) NewMachine() netip.Addr {
	number := len(w.machines) + 1
	address, space := machineIP(number), fmt.Sprint("machine", number)
	w.machines[address] = space
	ip("netns add %s", space)
	ip("link add %s type veth peer name eth0 netns %[1]s", space)
	ip("link set %s master bridge up", space)
	ip("-n %s address add %s/16 dev eth0", space, address)
	ip("-n %s link set eth0 up", space)
	ip("-n %s link set lo up", space)
	return address
}

// Namespace returns the name by which the program ip knows the network namespace of a machine.
func (w *Namespaces) Namespace(machine netip.Addr) string { return w.machines[machine] }

// SetName implements World. Go's resolver may use the old addresses for 5 seconds more.
func (w *Namespaces) SetName(name string, machines ...netip.Addr) {
	w.names[name] = machines
	var text strings.Builder
	text.WriteString("127.0.0.1 localhost\n")
	for _, name := range slices.Sorted(maps.Keys(w.names)) {
		for _, address := range w.names[name] {
			fmt.Fprintln(&text, address, name)
		}
	}
	// A bind mount does not follow a rename, and a reader must never see an empty file. So the file is overwritten at a fixed length.
	f, err := os.OpenFile(w.hostsFile, os.O_WRONLY, 0)
	must(err)
	_, err = fmt.Fprintf(f, "%-4095s\n", text.String())
	must(err, f.Close())
}

// filter applies an action to the packets from one machine to another.
func (w *Namespaces) filter(from, to netip.Addr, action string) {
	const rules = "table ip %s { chain in { type filter hook input priority 0; ip saddr %s %s; }; }"
	w.nft(to, fmt.Sprintf(rules, w.machines[from], from, action))
}

func (w *Namespaces) nft(machine netip.Addr, rules string) {
	execute("nsenter", "--net=/run/netns/"+w.machines[machine], "nft", rules)
}

// Cut implements World. No sender gets an error, as behind a router.
func (w *Namespaces) Cut(from, to netip.Addr) { w.filter(from, to, "drop") }

// Refuse implements World.
func (w *Namespaces) Refuse(from, to netip.Addr) {
	w.filter(from, to, "tcp dport 7000 reject with tcp reset")
}

// DropLarge implements World. No ICMP message tells the sender to use smaller ones.
func (w *Namespaces) DropLarge(from, to netip.Addr) { w.filter(from, to, "meta length gt 1450 drop") }

// Restore implements World.
func (w *Namespaces) Restore(from, to netip.Addr) {
	w.nft(to, fmt.Sprintf("add table ip %s; delete table ip %[1]s", w.machines[from]))
}

// SetLink takes the link of a machine down, which its kernel notices, or up again.
func (w *Namespaces) SetLink(machine netip.Addr, up bool) {
	state := "down"
	if up {
		state = "up"
	}
	ip("link set %s %s", w.machines[machine], state)
}

// SegmentBytes implements World.
func (w *Namespaces) SegmentBytes() int { return storage.DefaultSegmentBytes }
