package transport

import (
	"bytes"
	"maps"
	"sync"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/hostport"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// addressBook is what a node remembers about addresses.
type addressBook struct {
	moved chan struct{} // tells saveMovedAddresses that a member has a new address

	mu    sync.Mutex // guards saved and the file; taken before the lock of the peer table
	saved datadir.Addresses
}

// loadAddresses sets the addresses at which the members are dialed first.
func (t *Transport) loadAddresses() {
	saved, err := datadir.ReadAddresses(t.env.Dir)
	if err != nil {
		t.env.Logger.Warn("the saved addresses cannot be read, so the node begins with Config.Members", "dir", t.env.Dir, "err", err)
	}
	t.book.saved = saved
	t.book.moved = make(chan struct{}, 1)
	for id := range t.remotes() {
		address := t.env.Cluster.Members()[id]
		if m := saved.Moved[id]; m.Configured == address && t.MayDial(m.Address) {
			address = m.Address
		}
		t.env.Peers.Update(id, func(v *peers.View) { v.Address = address })
	}
}

// MayDial reports whether this node may dial an address that it has learned from others. Without TLS only loopback addresses are allowed.
func (t *Transport) MayDial(address string) bool {
	return hostport.Check(address) == nil && (t.env.TLS.secure() || hostport.IsLoopback(hostport.Host(address)))
}

// SavedAddresses returns what was last read from the file of addresses, or written to it.
func (t *Transport) SavedAddresses() datadir.Addresses {
	t.book.mu.Lock()
	defer t.book.mu.Unlock()
	return t.book.saved
}

// ForgetAddresses drops what was read from the file of addresses, because that file is of another cluster. It leaves the file alone.
func (t *Transport) ForgetAddresses() {
	t.book.mu.Lock()
	defer t.book.mu.Unlock()
	t.book.saved = datadir.Addresses{}
}

// SaveAddresses applies change to the saved addresses, adds the current addresses of the members that have moved, and writes the file. It
// skips the write if the file would stay the same.
func (t *Transport) SaveAddresses(change func(*datadir.Addresses)) error {
	t.book.mu.Lock()
	defer t.book.mu.Unlock()
	s := t.book.saved
	s.Moved = map[uint64]datadir.MovedMember{}
	for id := range t.remotes() {
		m := datadir.MovedMember{Configured: t.env.Cluster.Members()[id], Address: t.env.Peers.View(id).Address}
		if m.Address != m.Configured {
			s.Moved[id] = m
		}
	}
	change(&s)
	if bytes.Equal(s.Encode(), t.book.saved.Encode()) && (s.RaftAddresses == nil || datadir.Exists(t.env.Dir, datadir.AddressesFile)) {
		return nil
	}
	if err := s.Write(t.env.Dir); err != nil {
		return err
	}
	t.book.saved = s
	return nil
}

// saveMovedAddresses saves the addresses of members that have moved. It runs until Close.
func (t *Transport) saveMovedAddresses() {
	for open := true; open; {
		select {
		case <-t.book.moved:
		case <-t.ctx.Done():
			open = false
			if len(t.book.moved) == 0 {
				return
			}
		}
		// The directory may not belong to this node yet. Package bootstrap saves the addresses when it starts Dragonboat.
		if t.env.Cluster.ChosenRaftAddresses() == nil {
			continue
		}
		if err := t.SaveAddresses(func(*datadir.Addresses) {}); err != nil {
			t.Warn("the new address of a member cannot be saved", "err", err)
		}
	}
}

func (t *Transport) noteMove(node uint64, from, to string) {
	t.env.Logger.Info("a member has a new address", "node", t.name(node), "from", from, "to", to)
	chans.Notify(t.book.moved)
}

// noteOffer saves the Raft addresses of a member that may admit this node. Package bootstrap uses them when it next starts Dragonboat.
func (t *Transport) noteOffer(h *peers.Hello) error {
	var offered map[uint64]string
	if h != nil {
		offered = h.RaftAddresses
	}
	t.book.mu.Lock()
	known := maps.Equal(offered, t.book.saved.Offered) && t.book.saved.Cluster == t.env.DeploymentID
	t.book.mu.Unlock()
	if known {
		return nil
	}
	return t.SaveAddresses(func(s *datadir.Addresses) {
		s.Offered = offered
		s.Cluster = t.env.DeploymentID
	})
}

// otherAddresses returns further addresses to try for a member that does not answer: the one that it has announced, the one in
// Config.Members, and those at which the other members reach it. So two members that have both moved find each other through a third.
func (t *Transport) otherAddresses(node uint64) map[string]bool {
	all := map[string]bool{t.env.Cluster.Members()[node]: true}
	for id := range t.remotes() {
		switch v := t.env.Peers.View(id); {
		case v.Hello == nil || v.Refusal != nil && v.Refusal.Kind == problems.OtherCluster:
		case id != node:
			all[v.Hello.AddressOf(node)] = true
		case v.Refusal == nil:
			all[v.Hello.Address] = true
		}
	}
	for _, address := range t.Sighted(func(met uint64) bool { return met == node }) {
		all[address] = true
	}
	present := t.env.Peers.View(node).Address
	maps.DeleteFunc(all, func(address string, _ bool) bool { return address == present || !t.MayDial(address) })
	return all
}
