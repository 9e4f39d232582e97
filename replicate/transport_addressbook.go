package replicate

import (
	"bytes"
	"cmp"
	"maps"
	"sync"
)

// addressBook is what a node remembers about addresses.
type addressBook struct {
	moved chan struct{} // makes keepAddresses write

	mu    sync.Mutex // guards saved and the file; before the lock of peers
	saved savedAddresses
}

// loadAddresses sets the addresses at which the members are dialed first.
func (t *transport) loadAddresses() {
	saved, err := readAddresses(t.env.Dir)
	if err != nil {
		t.env.Logger.Warn("the saved addresses cannot be read, so the node begins with Config.Members", "dir", t.env.Dir, "err", err)
	}
	t.book.saved = saved
	t.book.moved = make(chan struct{}, 1)
	for id := range t.remotes() {
		address := t.env.Cluster.members()[id]
		if m := saved.Moved[id]; m.Configured == address && t.mayDial(m.Address) {
			address = m.Address
		}
		t.env.Peers.update(id, func(v *peerView) { v.address = address })
	}
}

// mayDial reports whether an address that is not from Config.Members can be used.
func (t *transport) mayDial(address string) bool {
	return checkAddress(address) == nil && (t.env.TLS.secure() || loopback(hostOf(address)))
}

// savedAddresses returns what was last read from the file of addresses, or written to it.
func (t *transport) savedAddresses() savedAddresses {
	t.book.mu.Lock()
	defer t.book.mu.Unlock()
	return t.book.saved
}

// saveAddresses writes the file with a change and the members' present addresses, unless it would stay the same.
func (t *transport) saveAddresses(change func(*savedAddresses)) error {
	t.book.mu.Lock()
	defer t.book.mu.Unlock()
	s := t.book.saved
	s.Moved = map[uint64]movedMember{}
	for id := range t.remotes() {
		if m := (movedMember{t.env.Cluster.members()[id], t.env.Peers.view(id).address}); m.Address != m.Configured {
			s.Moved[id] = m
		}
	}
	change(&s)
	if bytes.Equal(s.encode(), t.book.saved.encode()) && (s.Library == nil || exists(t.env.Dir, addressFile)) {
		return nil
	}
	if err := s.write(t.env.Dir); err != nil {
		return err
	}
	t.book.saved = s
	return nil
}

// keepAddresses saves the addresses of members that have moved, until Close.
func (t *transport) keepAddresses() {
	for open := true; open; {
		select {
		case <-t.book.moved:
		case <-t.over.Done():
			open = false
			if len(t.book.moved) == 0 {
				return
			}
		}
		if t.env.Cluster.chosenAddresses() == nil { // the directory may not be this node's yet; nameMembers saves them
			continue
		}
		if err := t.saveAddresses(func(*savedAddresses) {}); err != nil {
			t.warn("the new address of a member cannot be saved", "err", err)
		}
	}
}

func (t *transport) noteMove(node uint64, from, to string) {
	t.env.Logger.Info("a member has a new address", "node", node, "from", from, "to", to)
	signal(t.book.moved)
}

// noteOffer remembers the library addresses of a member that may admit this node, for the next nameMembers.
func (t *transport) noteOffer(h *hello) error {
	var offered map[uint64]string
	if h != nil {
		offered = h.Library
	}
	t.book.mu.Lock()
	known := maps.Equal(offered, t.book.saved.Offered) && t.book.saved.Cluster == t.env.DeploymentID
	t.book.mu.Unlock()
	if known {
		return nil
	}
	return t.saveAddresses(func(s *savedAddresses) {
		s.Offered = offered
		s.Cluster = t.env.DeploymentID
	})
}

// otherAddresses returns where else a member may be that does not answer: where it says that it is, where Config.Members has it, and
// where the other members reach it. So two members that have both moved find each other through a third.
func (t *transport) otherAddresses(node uint64) map[string]bool {
	all := map[string]bool{t.env.Cluster.members()[node]: true}
	for id := range t.remotes() {
		switch v := t.env.Peers.view(id); {
		case v.hello == nil || v.refusal != nil && v.refusal.Kind == problemOtherCluster:
		case id != node:
			all[cmp.Or(v.hello.Moved[node], v.hello.Members[node])] = true
		case v.refusal == nil:
			all[v.hello.Address] = true
		}
	}
	for _, address := range t.sighted(func(met uint64) bool { return met == node }) {
		all[address] = true
	}
	present := t.env.Peers.view(node).address
	maps.DeleteFunc(all, func(address string, _ bool) bool { return address == present || !t.mayDial(address) })
	return all
}
