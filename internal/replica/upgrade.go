package replica

// WasOpened reports whether a broker has led this shard by the rules of earlier releases, and none by the new ones.
func (r *Replica) WasOpened() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.m.Shared && r.m.Opened()
}

func (r *Replica) Share() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.leading && !r.m.Shared && r.Log != nil && !r.closing {
		r.leadLocked()
	}
}

// knowsStepsLocked reports whether all replicas know the commands that work in steps. Nodes of earlier releases do not.
func (r *Replica) knowsStepsLocked() bool { return r.Alone() || r.m.Shared }
