package outbox

import (
	"bytes"
	"encoding/hex"
	"strconv"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
)

// Instances with separate brokers may share a table on purpose, and two services may do so by mistake. A relay must then not drop a row for
// which only its own broker lacks a binding. So the column id says where a row comes from, which needs no new column or format:
//
//	4 bytes  originMark, by which such an id differs from a stored id that is all random
//	3 bytes  the origin: a hash of the identity of the Box's broker
//	1 byte   1 if that broker had no binding for the message either, otherwise 0
//	8 bytes  random
const (
	originMark  = "from"
	originBytes = 3
	unboundAt   = len(originMark) + originBytes
)

// origin returns the origin of this Box's rows, or nil while that is unknown.
func (b *Box) origin() []byte {
	if known := b.knownOrigin.Load(); known != nil {
		return *known
	}
	var name string
	switch id := b.parts.Backend.Identity().ID; {
	case id != 0:
		name = strconv.FormatUint(id, 10)
	case !b.isClient() && b.broker.Health().Ready: // it keeps its messages in memory
		name = b.parts.Outboxes.BrokerID()
	default:
		return nil
	}
	origin := digest(name)[:originBytes]
	if !b.isClient() { // a client may get another server
		b.knownOrigin.Store(&origin)
	}
	return origin
}

func (b *Box) isClient() bool {
	_, ok := b.parts.Backend.(backend.Remote)
	return ok
}

// withOrigin returns the column id for m, which is valid. random has 16 bytes.
func (b *Box) withOrigin(random []byte, m *bourse.Message) []byte {
	origin := b.origin()
	if origin == nil {
		return random
	}
	id := bytes.Clone(random)
	copy(id, originMark+string(origin)+"\x00")
	if !m.Mandatory && !b.isClient() { // the bindings that a client knows may be out of date
		if queues, err := b.parts.Backend.Known().RouteMessage(backend.MessageOf(m)); err == nil && len(queues) == 0 {
			id[unboundAt] = 1
		}
	}
	return id
}

// isForeign reports whether r is known to come from another broker than that with the origin own.
func (r *row) isForeign(own []byte) bool {
	origin, marked := bytes.CutPrefix(r.id, []byte(originMark))
	return marked && own != nil && len(r.id) > unboundAt && !bytes.HasPrefix(origin, own)
}

// protectForeign makes the broker refuse a foreign job for which it has no binding, unless the job's own broker had none either.
func (a *attempt) protectForeign(j *job, own []byte) {
	j.foreign = j.isForeign(own)
	if j.foreign {
		j.message.Mandatory = j.message.Mandatory || j.id[unboundAt] == 0
		a.relay.reportOtherBroker()
	}
}

// holderPrefix begins the name under which a relay holds the lease. A standby can thus see that the holder has another broker.
func holderPrefix(origin []byte) string { return hex.EncodeToString(origin) + "-" }

func isForeignHolder(holder string, own []byte) bool {
	return own != nil && strings.IndexByte(holder, '-') == 2*originBytes && !strings.HasPrefix(holder, holderPrefix(own))
}

// reportOtherBroker warns only once, since the set-up may be intended.
func (r *relay) reportOtherBroker() {
	if !r.warnedOfBrokers.Swap(true) {
		r.log.Warn("several brokers use one outbox table, and its jobs all go to the broker of the active relay; unless those brokers "+
			"have the same queues and workers, give each its own Options.Table", "table", r.opts.Table)
	}
}
