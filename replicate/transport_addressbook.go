package replicate

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
)

// addressFile holds a savedAddresses: the CRC-32 of the rest as 8 hex digits, a newline, and JSON. A node can do without the file, since
// its log has the library's addresses too and members say where they are.
const addressFile = "members+addresses"

// addressBook is what a node remembers about addresses.
type addressBook struct {
	library atomic.Pointer[map[uint64]string] // see libraryAddresses; nil until nameMembers; the map is never modified
	moved   chan struct{}                     // makes keepAddresses write

	mu    sync.Mutex // guards saved and the file; before the lock of peers
	saved savedAddresses
}

// savedAddresses is never modified in place.
type savedAddresses struct {
	Library map[uint64]string      `json:",omitempty"`
	Offered map[uint64]string      `json:",omitempty"` // the library addresses of the member last asked to admit this node
	Cluster uint64                 `json:",omitempty"` // the deployment id under which Offered was received
	Moved   map[uint64]movedMember `json:",omitempty"`
}

// movedMember is a member that was last met elsewhere than Config.Members says. A new entry in Config.Members overrides it.
type movedMember struct{ Configured, Address string }

func (s savedAddresses) encode() []byte {
	body, _ := json.Marshal(s) // it has only strings and numbers
	return withChecksum(body)
}

// withChecksum puts a line with the CRC-32 of body before it.
func withChecksum(body []byte) []byte {
	return fmt.Appendf(nil, "%08x\n%s", crc32.ChecksumIEEE(body), body)
}

// checked undoes withChecksum.
func checked(file []byte) (body []byte, ok bool) {
	_, body, _ = bytes.Cut(file, []byte("\n"))
	return body, bytes.Equal(file, withChecksum(body))
}

func readAddresses(dir string) (s savedAddresses, _ error) {
	b, err := os.ReadFile(filepath.Join(dir, addressFile))
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err != nil {
		return s, err
	}
	if body, ok := checked(b); !ok || json.Unmarshal(body, &s) != nil {
		return savedAddresses{}, fmt.Errorf("%s is corrupt", addressFile)
	}
	return s, nil
}

// loadAddresses sets the addresses at which the members are dialed first.
func (t *transport) loadAddresses() {
	saved, err := readAddresses(t.cfg.Dir)
	if err != nil {
		t.cfg.Logger.Warn("the saved addresses cannot be read, so the node begins with Config.Members", "dir", t.cfg.Dir, "err", err)
	}
	t.book.saved = saved
	t.book.moved = make(chan struct{}, 1)
	for id := range t.remotes() {
		address := t.members()[id]
		if m := saved.Moved[id]; m.Configured == address && t.mayDial(m.Address) {
			address = m.Address
		}
		t.peers.update(id, func(v *peerView) { v.address = address })
	}
}

// mayDial reports whether an address that is not from Config.Members can be used.
func (t *transport) mayDial(address string) bool {
	return checkAddress(address) == nil && (t.cfg.secure() || loopback(hostOf(address)))
}

// saveAddresses writes the file with a change and the members' present addresses, unless it would stay the same.
func (t *transport) saveAddresses(change func(*savedAddresses)) error {
	t.book.mu.Lock()
	defer t.book.mu.Unlock()
	s := t.book.saved
	s.Moved = map[uint64]movedMember{}
	for id := range t.remotes() {
		if m := (movedMember{t.members()[id], t.peers.view(id).address}); m.Address != m.Configured {
			s.Moved[id] = m
		}
	}
	change(&s)
	b, path := s.encode(), filepath.Join(t.cfg.Dir, addressFile)
	if bytes.Equal(b, t.book.saved.encode()) && (s.Library == nil || exists(path)) {
		return nil
	}
	_ = os.Remove(path + ".tmp") // of a crash
	if err := replaceFile(path, b); err != nil {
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
		if t.library() == nil { // the directory may not be this node's yet; nameMembers saves them
			continue
		}
		if err := t.saveAddresses(func(*savedAddresses) {}); err != nil {
			t.warn("the new address of a member cannot be saved", "err", err)
		}
	}
}

func (t *transport) noteMove(node uint64, from, to string) {
	t.cfg.Logger.Info("a member has a new address", "node", node, "from", from, "to", to)
	signal(t.book.moved)
}

// noteOffer remembers the library addresses of a member that may admit this node, for the next nameMembers.
func (t *transport) noteOffer(h *hello) error {
	var offered map[uint64]string
	if h != nil {
		offered = h.Library
	}
	t.book.mu.Lock()
	known := maps.Equal(offered, t.book.saved.Offered) && t.book.saved.Cluster == t.host.DeploymentID
	t.book.mu.Unlock()
	if known {
		return nil
	}
	return t.saveAddresses(func(s *savedAddresses) {
		s.Offered = offered
		s.Cluster = t.host.DeploymentID
	})
}

// otherAddresses returns where else a member may be that does not answer: where it says that it is, where Config.Members has it, and
// where the other members reach it. So two members that have both moved find each other through a third.
func (t *transport) otherAddresses(node uint64) map[string]bool {
	all := map[string]bool{t.members()[node]: true}
	for id := range t.remotes() {
		switch v := t.peers.view(id); {
		case v.hello == nil || v.refusal != nil && v.refusal.Kind == problemOtherCluster:
		case id != node:
			all[cmp.Or(v.hello.Moved[node], v.hello.Members[node])] = true
		case v.refusal == nil:
			all[v.hello.Address] = true
		}
	}
	for _, address := range t.seeking.addresses(func(met uint64) bool { return met == node }) {
		all[address] = true
	}
	present := t.peers.view(node).address
	maps.DeleteFunc(all, func(address string, _ bool) bool { return address == present || !t.mayDial(address) })
	return all
}
