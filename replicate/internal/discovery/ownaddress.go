package discovery

import (
	"errors"
	"fmt"

	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// OwnAddress watches an address that the node has chosen itself. A machine can get another one while the node runs, as by DHCP. Nobody
// reaches the node then, and it announces an address only when it starts.
type OwnAddress struct {
	NodeID   uint64
	Address  string
	Timing   timing.Timeouts
	Stopper  *stopper.Stopper
	Problems *problems.List

	// Successor returns the address that the node would choose now if its machine has lost Address, and otherwise "".
	Successor func() string
	// Fail makes the program restart the node. It is nil unless the program has Config.OnFailure.
	Fail func(error)
}

// Watch returns when the node stops or has failed. It allows a lease for the old address to come back.
func (a OwnAddress) Watch() {
	const checksPerLease = 4
	for gone := 0; a.Stopper.Sleep(a.Timing.Lease() / checksPerLease); {
		successor := a.Successor()
		if successor == "" {
			if gone > checksPerLease {
				a.Problems.Clear(problems.Unreachable, a.NodeID)
			}
			gone = 0
			continue
		}
		gone++
		if gone <= checksPerLease {
			continue
		}
		text := fmt.Sprintf("the other nodes know this node as %s, and its machine now has the address %s instead. Restart the node, "+
			"or avoid this with a DNS name in Config.Advertise", a.Address, successor)
		a.Problems.Raise(problems.Unreachable, a.NodeID, text)
		if a.Fail != nil {
			a.Fail(errors.New("replicate: " + text))
			return
		}
	}
}
