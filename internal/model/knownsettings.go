package model

import "slices"

// Known says which settings a peer of another release knows.
type Known struct {
	Tags []uint64 // every peer knows the settings without a Tag

	SkipsByDefault bool // it sends CatchUpSkip for a schedule without a policy too
}

// Lacks reports whether the peer does not know s.
func (k Known) Lacks(s *Setting) bool { return s.Tag != 0 && !slices.Contains(k.Tags, s.Tag) }

// All reports whether the peer knows every setting.
func (k Known) All() bool {
	for s := range allSettings {
		if k.Lacks(s) {
			return false
		}
	}
	return true
}

// View returns the valid settings that the peer sees in place of d.
func (k Known) View(d Settings) Settings { return d.Without(k.Lacks) }

// Without returns d with zero in some settings.
func (d Settings) Without(omit func(*Setting) bool) Settings {
	for s := range allSettings {
		if omit(s) {
			s.set(&d, nil)
		}
	}
	if !d.Limited() {
		d.Overflow = RejectPublish
	}
	return d
}

// Complete is the inverse of View: it returns the peer's declaration d with what View hides of the existing queue have. A hidden setting
// is dropped only if d has a value that rules it out, since the peer could not set that value otherwise. For example, a MaxMessages rules
// out ZeroMessages.
func (k Known) Complete(d, have Settings) Settings {
	sent := d
	try := func(next Settings) {
		if next.ValidateFields() == nil {
			d = next
		}
	}
	for s := range allSettings {
		if !k.Lacks(s) || !s.isSet(&have) {
			continue
		}
		next := d
		for part := range allSettings {
			if part.Outer() == s.Outer() && k.Lacks(part) && !part.isSet(&sent) {
				part.copy(&next, &have)
			}
		}
		try(next)
	}
	if !sent.Limited() && k.View(have).Overflow != have.Overflow {
		next := d
		next.Overflow = have.Overflow
		try(next)
	}
	return d
}
