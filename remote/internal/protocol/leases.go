package protocol

import (
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// FeatureLeases is among Hello.Features if the client can claim its consumers in a later session. A server that has the call Claim then
// attaches them with a lease, where its broker can; backend.ConsumerInfo.Leased says so.
//
// Such a server also reads one byte after FrameBye: true means that the client is only moving, and will claim its consumers.
const FeatureLeases = "leases"

// FeatureGrace is among Welcome.Features if the server takes the backend.Graceful grace of a consumer, and then sends it the event
// backend.HandOver. That is only for clients on a Unix socket, who cannot claim their deliveries at the next owner of a bucket.
const FeatureGrace = "grace"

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
	Grace    time.Duration // see FeatureGrace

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
