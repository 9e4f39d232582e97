package replica

// WasOpened reports whether a broker has led this shard by the rules of earlier releases, and none by the new ones.
func (s *Replica) WasOpened() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.m.Shared && s.m.Opened()
}

func (s *Replica) Share() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.leading && !s.m.Shared && s.Log != nil && !s.over {
		s.leadLocked()
	}
}

// knowsStepsLocked reports whether all replicas know the commands that work in steps. Nodes of earlier releases do not.
func (s *Replica) knowsStepsLocked() bool { return s.Alone() || s.m.Shared }
