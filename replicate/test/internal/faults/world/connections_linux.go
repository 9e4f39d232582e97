package world

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
)

// flow is a TCP connection between two machines of Namespaces.
type flow struct {
	world *Namespaces
	ends  [2]netip.AddrPort
}

// RaftConnections implements World.
func (w *Namespaces) RaftConnections(from, to netip.Addr) (open []Connection) {
	port := netip.AddrPortFrom(to, app.RaftPort)
	sockets := execute("nsenter", "--net=/run/netns/"+w.machines[from], "ss", "-Htn4", "state", "established", "dst", port.String())
	for line := range strings.Lines(sockets) {
		local := strings.Fields(line)[2] // after the lengths of the two queues
		open = append(open, flow{w, [2]netip.AddrPort{netip.MustParseAddrPort(local), port}})
	}
	return open
}

// Lose has a table of its own, which Restore leaves alone.
func (f flow) Lose() {
	const rules = "table ip lost { chain in { type filter hook input priority 0; ip saddr %s tcp sport %d tcp dport %d drop; }; }"
	for i, to := range f.ends {
		from := f.ends[1-i]
		f.world.nft(to.Addr(), fmt.Sprintf(rules, from.Addr(), from.Port(), to.Port()))
	}
}
