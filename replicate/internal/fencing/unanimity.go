package fencing

import (
	"slices"
	"sync"
)

// unanimity makes elections unanimous while restored copies recover. A majority of copies could elect a log that lacks what another copy
// has applied. Its methods may be called concurrently.
type unanimity struct {
	electorate []uint64 // fixed; the other members that must all grant their vote
	needed     int      // fixed; how many votes of others Dragonboat needs to win

	mu      sync.Mutex // guards below; leaf
	granted map[uint64]grants
}

// grants are the votes for this node in one term.
type grants struct {
	term  uint64
	nodes []uint64
}

// counts records a granted vote, and reports whether to pass it on to Dragonboat. Only the last votes of a term are passed on, so that
// Dragonboat reaches its majority exactly when the whole electorate has voted.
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
