package protocol

import (
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// The calls of consumers with a lease.
var (
	// Claim makes a consumer of an earlier session one of this session, under the same number.
	Claim = newCall[Claiming, Claimed]("claim")
	// Sync returns when the settlements that came before it are durable.
	Sync = newCall[Syncing, None]("sync")
)

// Claiming is the argument of Claim.
type Claiming struct {
	Consumer uint64
	Secret   string        // the Welcome.Session in which the consumer was attached
	Claim    backend.Claim // its Lease is set only by a relaying server, see Attaching.Lease
	Stopped  bool          // it gets no more deliveries
	Aside    bool          // see StandAside
	Grace    time.Duration // see Attaching.Grace

	// Gets, in the place of Consumer, are the unsettled calls of Get that one session has made to one queue. They match Claim.Tags.
	Gets []ClaimedGet
}

// ClaimedGet is the consumer of one Get.
type ClaimedGet struct {
	Consumer uint64
	Slot     model.SlotID
}

// Claimed is the result of Claim.
type Claimed struct {
	Info   backend.ConsumerInfo
	States []model.TagState
}

// Syncing is the argument of Sync.
type Syncing struct {
	Consumer uint64
	Gets     model.QueueID // in the place of Consumer: all calls of Get to that queue
}
