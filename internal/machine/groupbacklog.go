package machine

// delayedGroup returns the message group in whose backlog the delayed message e counts, or "".
func (q *Queue) delayedGroup(e *Entry) string {
	if !q.groups.IsUsed() || !e.HasOptional || q.isSuspended(e) {
		return ""
	}
	return q.optionalOf(*e).group
}
