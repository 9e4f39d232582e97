package replica

// This file serves only clusters that are being upgraded from releases in which only the leader takes calls.

// WasOpened reports whether a broker has led this replica by the rules of those releases, and none by the current rules.
func (r *Replica) WasOpened() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.m.Shared && r.m.Opened()
}

// Share makes a leader that has served only its own consumers lead for all nodes.
func (r *Replica) Share() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.leading && !r.m.Shared && r.Log != nil && !r.closing {
		r.leadLocked()
	}
}

// knowsStepsLocked reports whether all replicas know the commands that work in steps. Nodes of earlier releases do not.
func (r *Replica) knowsStepsLocked() bool { return r.Alone() || r.m.Shared }
