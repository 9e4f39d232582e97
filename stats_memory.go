package bourse

// MemoryStats is what a broker uses of Options.MemoryLimit, in bytes and by purpose. It counts what grows with
// messages, not code, topology or what callers hold. The garbage collector needs about as much again.
type MemoryStats struct {
	Limit     int64 // Options.MemoryLimit, or its default
	Used      int64 // the sum of the next six fields
	Waiting   int64 // entries of the messages in queues, wherever their bodies are
	Transient int64 // the bodies of transient messages
	IDs       int64 // ids that Queue.Dedup and Queue.Inbox remember, and the outcomes of Queue.Status
	Pending   int64 // unconfirmed publishes
	Cached    int64 // recent records of the local log
	ReadAhead int64 // records of the local log that are likely to be read next
	Full      bool  // publishers block until less is used
	Waiters   int   // publishes that block before anything of them is stored, because of memory or Options.MaxPending
}
