package localengine

import "github.com/boursemq/bourse/internal/offsite/logcopy"

// ClockNote returns what SetClockNote has last stored in the directory, or nil.
func (l *Log) ClockNote() ([]byte, error) {
	read, _ := logcopy.ClockNoteOf(l.e.store)
	return read()
}

// SetClockNote durably replaces the file CLOCK, which is no part of a backup. It must not run concurrently with itself.
func (l *Log) SetClockNote(note []byte) error {
	_, replace := logcopy.ClockNoteOf(l.e.store)
	return l.e.unlessClosed(func() error { return replace(note) })
}
