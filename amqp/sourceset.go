package amqp

import "slices"

// sourceSet holds the open sources of a channel. It is a slice, because with a prefetch for the channel every ack walks it.
type sourceSet struct{ all []*source }

func (set *sourceSet) add(s *source) {
	s.index = len(set.all)
	set.all = append(set.all, s)
}

func (set *sourceSet) has(s *source) bool { return s.index < len(set.all) && set.all[s.index] == s }

// remove does nothing if s is not in the set.
func (set *sourceSet) remove(s *source) {
	if !set.has(s) {
		return
	}
	last := len(set.all) - 1
	moved := set.all[last]
	moved.index = s.index
	set.all[s.index] = moved
	set.all = slices.Delete(set.all, last, last+1)
}
