package consumer

import "github.com/boursemq/bourse/internal/embedded/brokerenv"

// readAhead holds the stored messages that a consumer at a proxy has received and not read yet. Consumer.mu guards it. A message that is
// not here is fetched when it is read, so put may refuse any message.
type readAhead struct {
	byTag map[uint64][]byte
	bytes int64

	fetches map[uint64]*fetch // by tag, those of AwaitMessage that Read has not taken yet
}

const (
	// fetchBytes is how much a proxy reads ahead when it has to fetch a message.
	fetchBytes = 1 << 20
	// minReadAheadBytes is what a consumer may hold even if others have used up the broker's limit. Without it, consumers that do not read
	// would cost the others a round trip for each message.
	minReadAheadBytes = 64 << 10
)

// room returns how many more bytes the consumer may hold.
func (a *readAhead) room(all *brokerenv.Bodies) int64 {
	return max(all.ReadAheadRoom(), minReadAheadBytes-a.bytes)
}

func (a *readAhead) put(all *brokerenv.Bodies, tag uint64, stored []byte) {
	n := int64(len(stored))
	if n == 0 || n > a.room(all) || a.byTag[tag] != nil {
		return
	}
	if a.byTag == nil {
		a.byTag = map[uint64][]byte{}
	}
	a.byTag[tag] = stored
	a.bytes += n
	all.AddReadAhead(n)
}

// take removes a message, and returns nil if it is not there.
func (a *readAhead) take(all *brokerenv.Bodies, tag uint64) []byte {
	stored := a.byTag[tag]
	if stored != nil {
		delete(a.byTag, tag)
		a.bytes -= int64(len(stored))
		all.AddReadAhead(-int64(len(stored)))
	}
	return stored
}

func (a *readAhead) clear(all *brokerenv.Bodies) {
	if a.bytes > 0 {
		all.AddReadAhead(-a.bytes)
	}
	*a = readAhead{}
}
