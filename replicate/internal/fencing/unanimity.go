package fencing

import (
	"slices"
	"sync"
)

// unanimity makes elections unanimous while restored copies recover. A majority of copies could elect a log that lacks what another copy
// has applied. Its methods may be called concurrently.
type unanimity struct {
	electorate []uint64 // fixed, as is needed
	needed     int      // votes of others with which Dragonboat wins

	mu      sync.Mutex // guards below; leaf
	granted map[uint64]grants
}

// grants are the votes for this node in one term.
type grants struct {
	term  uint64
	nodes []uint64
}

// counts reports whether Dragonboat gets a vote. It gets only the last ones, so that it wins when the whole electorate has voted.
func (u *unanimity) counts(groupID, term, node uint64) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	cast := u.granted[groupID]
	if term > cast.term {
		cast = grants{term: term}
	}
	if term < cast.term || slices.Contains(cast.nodes, node) || !slices.Contains(u.electorate, node) {
		return false
	}
	cast.nodes = append(cast.nodes, node)
	u.granted[groupID] = cast
	return len(u.electorate)-len(cast.nodes) < u.needed
}
