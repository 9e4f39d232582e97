package storage

// Payload is the content of a record.
type Payload interface {
	// AppendTo appends the encoded payload to dst and returns the longer slice. It is called once for each record, inside
	// Append or AppendMany and under the log's lock, so it must not block or call the log.
	AppendTo(dst []byte) []byte
}

// Freer is a Payload that may free space, for example by removing what an earlier record added. Such a record is accepted on a full disk,
// even with sync.
type Freer interface {
	Payload
	// Frees reports whether the record frees space.
	Frees() bool
}

func frees(p Payload) bool {
	f, ok := p.(Freer)
	return ok && f.Frees()
}

// Mover is a Payload that may move data rather than add it, such as a message that goes from one queue to another. Such a record is
// accepted below the watermark (Options.MinFree), but not on a full disk.
type Mover interface {
	Payload
	// Moves reports whether the record only moves data.
	Moves() bool
}

func moves(p Payload) bool {
	m, ok := p.(Mover)
	return ok && m.Moves()
}

// Sealer is a Payload that is filled in late: AppendTo determines its size, and Seal writes its content just before the batch is written.
// The content can therefore reflect events after Append.
type Sealer interface {
	Payload
	// Seal fills data, the bytes that AppendTo appended. It is called once for each appended record, in log order, on
	// the log's writer goroutine and without a lock, even if the log has failed by then. It must not block or call the
	// log.
	Seal(data []byte)
}

// Committed is a record as passed to Options.Commit and Replay, in log order.
type Committed struct {
	Stream   uint64
	Sequence uint64 // increases across all streams, possibly with gaps
	Pos      Position
	Data     []byte  // the payload, valid during the callback
	Owner    Payload // what was passed to Append; nil in Replay
}
