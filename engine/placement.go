package engine

import "time"

// Move is a change of the nodes that store a Raft group.
type Move struct {
	Group  uint64
	From   uint64 // the node that loses its replica; 0: the group gains one
	To     uint64 // the node that gets a replica; 0: the group loses one
	Reason string // a short word for metrics, such as "rebuild" or "share"
	Text   string // the move and its reason, for an operator
	Since  time.Time
}
