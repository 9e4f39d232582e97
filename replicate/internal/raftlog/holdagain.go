package raftlog

// HoldAgain adds a hold to blocks that the caller holds during the call. Release ends it.
func (s *Store) HoldAgain(blocks []Block) { s.inSteps(blocks, s.holdLocked) }
