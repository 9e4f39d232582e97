package resizetest

// SetNames gives the first members their engine.MemberStats.Name.
func (r *Resizer) SetNames(names ...string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, name := range names {
		r.report.Members[i].Name = name
	}
}
