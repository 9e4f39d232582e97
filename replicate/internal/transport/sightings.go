package transport

import (
	"maps"
	"sync"
	"time"
)

const (
	// MaxJoinAddresses is the maximum length of Config.Join.
	MaxJoinAddresses = 64

	// MaxSightings is the maximum number of addresses at which other processes are remembered.
	MaxSightings = 4 * MaxJoinAddresses

	// sightingTTL is for how long an address is remembered after a node was seen there.
	sightingTTL = 15 * time.Second
)

// sightings are the addresses at which this node has lately met, or heard of, other processes. They need not be members.
type sightings struct {
	mu  sync.Mutex          // guards all; leaf
	all map[string]sighting // by address
}

type sighting struct {
	node uint64 // 0 if it is not known who is there
	at   time.Time
}

// NoteSighting remembers for a while that a node is at an address. node is 0 if it is not known who is there.
func (t *Transport) NoteSighting(node uint64, address string) {
	s := &t.sightings
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.all, func(_ string, old sighting) bool { return time.Since(old.at) > sightingTTL })
	if s.all == nil {
		s.all = map[string]sighting{}
	}
	if old, known := s.all[address]; node != 0 && known || old.node == 0 && len(s.all) < MaxSightings {
		s.all[address] = sighting{node, time.Now()}
	}
}

// Sighted returns the addresses at which matching nodes were met lately.
func (t *Transport) Sighted(match func(node uint64) bool) (addresses []string) {
	s := &t.sightings
	s.mu.Lock()
	defer s.mu.Unlock()
	for address, seen := range s.all {
		if match(seen.node) && time.Since(seen.at) <= sightingTTL {
			addresses = append(addresses, address)
		}
	}
	return addresses
}
