package outbox

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
)

// Two services may use one table by mistake, and instances with separate brokers on purpose. So the column id says where a row comes from,
// which needs no new column or format:
//
//	4 bytes  originMark, by which such an id differs from one without an origin
//	3 bytes  the origin: a hash of backend.Identity.Origin of the Box's broker
//	1 byte   1 if that broker had no binding for the message either, otherwise 0
//	8 bytes  see stamps.go
const (
	originMark  = "from"
	originBytes = 3
	unboundAt   = len(originMark) + originBytes
)

// keepOriginTimeout limits the wait of New, and of the goroutine that tends the lease.
const keepOriginTimeout = time.Second

func (b *Box) identity() *backend.Identity { return new(b.parts.Backend.Identity()) }

// isUnidentified reports whether the broker has yet to say who it is, like the server of a client that was never connected.
func (b *Box) isUnidentified(id *backend.Identity) bool {
	return id.ID == 0 && !backend.HealthOf(b.broker).Ready
}

// origin returns the origin of this Box's rows, or nil while that is unknown.
func (b *Box) origin() []byte {
	id := b.parts.Backend.Identity()
	return hashOrigin(cmp.Or(id.Origin, id.ID))
}

func hashOrigin(id uint64) []byte {
	if id == 0 {
		return nil
	}
	return digest(strconv.FormatUint(id, 10))[:originBytes]
}

// keepOrigin makes the broker pass its origin on to its restores and imports. After a failure the next call tries again.
func (b *Box) keepOrigin(ctx context.Context) {
	origin := b.identity().Origin
	if origin == 0 || origin == b.keptOrigin.Load() || !backend.HealthOf(b.broker).Ready {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, keepOriginTimeout)
	defer cancel()
	if b.parts.Backend.KeepOrigin(ctx) == nil {
		b.keptOrigin.Store(origin)
	}
}

func (b *Box) isClient() bool {
	_, ok := b.parts.Backend.(backend.Remote)
	return ok
}

// withOrigin returns the column id for m, which is valid. bare has 16 bytes.
func (b *Box) withOrigin(bare []byte, m *bourse.Message) []byte {
	origin := b.origin()
	if origin == nil {
		return bare
	}
	id := bytes.Clone(bare)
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

var (
	errOtherBroker = errors.New("the row is from another broker; give each service its own Options.Table, " +
		"or set Options.ShareTable if this broker may take its jobs")
	errOriginUnknown = errors.New("the broker is not ready, and cannot tell whether the row is its own")
)

// originCheck returns the function that protects the jobs of other brokers.
func (a *attempt) originCheck() func(*job) {
	r := a.relay
	// An instance that does not know Identity.Origin goes by the ID.
	origin, byID := hashOrigin(cmp.Or(a.broker.Origin, a.broker.ID)), hashOrigin(a.broker.ID)
	unidentified := r.isUnidentified(a.broker)
	return func(j *job) {
		j.foreign = j.isForeign(origin) && (byID == nil || j.isForeign(byID))
		switch {
		case r.opts.ShareTable: // The broker must refuse a job for which it has no binding, unless the job's own broker had none either.
			j.message.Mandatory = j.message.Mandatory || j.foreign && j.id[unboundAt] == 0
		case j.foreign:
			refused := newRefusal(j, errOtherBroker, "other broker")
			refused.local = true
			a.record(j, refused)
		case unidentified && bytes.HasPrefix(j.id, []byte(originMark)):
			a.record(j, newRefusal(j, errOriginUnknown, ""))
		}
	}
}

// holderPrefix begins the name under which a relay holds the lease. A standby can thus see that the holder has another broker.
func holderPrefix(origin []byte) string { return hex.EncodeToString(origin) + "-" }

func isForeignHolder(holder string, own []byte) bool {
	return own != nil && strings.IndexByte(holder, '-') == 2*originBytes && !strings.HasPrefix(holder, holderPrefix(own))
}

// reportOtherBroker warns once that the holder of the lease has another broker.
func (r *relay) reportOtherBroker() {
	if !r.opts.ShareTable && !r.warnedOfBrokers.Swap(true) {
		r.log.Warn("several brokers use one outbox table, and must take turns; give each service its own Options.Table, "+
			"or set Options.ShareTable if the brokers have the same queues and workers", "table", r.opts.Table)
	}
}
