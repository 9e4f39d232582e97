package durable

// MaxValueBytes is the limit of a value while a server or a member of the cluster is of an earlier release. A stored error, and the names
// of the signals of one wait, always have this limit.
//
// Deprecated: Use [ValueBytesLimit].
const MaxValueBytes = 4 << 10

// MaxJournalBytes is the limit of a journal while a server or a member of the cluster is of an earlier release.
//
// Deprecated: Use [JournalBytesLimit].
const MaxJournalBytes = 64 << 10

// MaxEarlySignalBytes is the limit of early signals while a server or a member of the cluster is of an earlier release.
//
// Deprecated: Use [EarlySignalBytesLimit].
const MaxEarlySignalBytes = 32 << 10
