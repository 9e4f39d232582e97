package replicastate

// A node that stores a Raft group is a host of that group. Any other node is a proxy for it: its machine is empty, and it gets what it
// needs from a host. A node changes between the two roles when a replica moves to it or away from it, while calls go on.

// Role says whether a replica is a host or a proxy. It also counts the changes between the two. So a caller that gets the same Role before
// and after it reads the machine knows that the replica has not moved in between.
type Role uint64

// IsProxy reports whether the state is on other nodes.
func (r Role) IsProxy() bool { return r%2 == 1 }

// Role returns the current role. It takes no lock.
func (s *State) Role() Role { return Role(s.role.Load()) }

// IsProxy is Role().IsProxy().
func (s *State) IsProxy() bool { return s.Role().IsProxy() }

// SwitchRoleLocked turns a host into a proxy, or a proxy into a host.
func (s *State) SwitchRoleLocked() { s.role.Add(1) }
