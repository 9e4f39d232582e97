package jobhealth

import "strings"

// warning identifies a record that the log gets only once for a kind.
type warning struct {
	key
	text string
}

// WarnOnce logs a mistake of a program that each of its jobs would repeat. It does nothing if text was logged for that queue and kind.
func (m *Monitor) WarnOnce(queue, kind, text string, attrs ...any) {
	k := keyOf(strings.Clone(queue), strings.Clone(kind))
	if m.warned.First(warning{k, text}) {
		kindLog{m.env.Log, k}.Warn(text, attrs...)
	}
}
