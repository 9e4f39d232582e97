package logapi

// Pinned is the set of commands that had references when direct.GroupLog.Pin was called. It is not safe for concurrent use.
type Pinned interface {
	// Index returns the Entry.Index of the last command that was applied at that moment.
	Index() uint64
	// Read appends the command at ref to dst. It is fastest for ascending refs.
	Read(ref Ref, dst []byte) ([]byte, error)
	// Release lets the log discard the commands. It must be called once.
	Release()
}
