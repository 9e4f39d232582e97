package protocol

import (
	"maps"
	"slices"
	"strconv"

	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// FeatureStaleAt is among Hello.Features if the client reads backend.Delivery.StaleAt. Others would take its flag for a malformed frame.
const FeatureStaleAt = "stale_at"

// FeatureEarlyConfirms is among Welcome.Features if the server confirms transient messages before it stores them. A client then keeps the
// floor of its stamps across sessions, or a queue could take such a message for a late copy. Every client announces that it does.
const FeatureEarlyConfirms = "early_confirms"

// FeatureOperator is among Hello.Features if the client only reads statistics and changes the members of a cluster. A node that has had no
// majority since its start accepts only such clients.
const FeatureOperator = "operator"

// featureGrace is the newest feature that every server announces, as FeatureEarlyConfirms is for clients.
const featureGrace = "grace"

// Every peer has these features. They are announced because a peer of a4fbc666 looks for each.
var (
	baselineOfClients = []string{"pieces", "leases", "added_to", "groupMaxMessages", JournalValue.Name, FeatureEarlyConfirms}
	baselineOfServers = []string{"pieces", "jobs", "amqp", "groupMaxMessages", featureGrace}
)

// ClientFeatures returns the features of every Hello.
func ClientFeatures() []string {
	return slices.Concat(baselineOfClients, []string{FeatureStaleAt, NeedSafeDefaults.Name}, settingFeatures())
}

// ServerFeatures returns the features of every Welcome that accepts a client.
func ServerFeatures() []string {
	return slices.Concat(baselineOfServers, []string{FeatureHandlers}, settingFeatures(), slices.Sorted(maps.Keys(Signatures)))
}

// RefusalFeatures returns the features of a Welcome that refuses a client. Without them, a client blames the server's release.
func RefusalFeatures() []string { return []string{RenewToken.Name} }

// CheckRelease returns an error if the server cannot serve this client.
func (h *Hello) CheckRelease() error {
	if h.OldestVersion > Version {
		return errtext.Errorf("%w: the client needs protocol version %d, and the server has %d; upgrade the server",
			ErrUnsupported, h.OldestVersion, Version)
	}
	if !slices.Contains(h.Features, FeatureEarlyConfirms) {
		return errTooOld("client")
	}
	return nil
}

// CheckRelease returns an error if the client cannot use this server.
func (w *Welcome) CheckRelease() error {
	needed := featureGrace
	if w.Refusal != nil {
		needed = RenewToken.Name
	} else if w.Version != Version {
		return errtext.Errorf("%w: the server needs protocol version %d, and this client has %d; upgrade the client",
			ErrUnsupported, w.Version, Version)
	}
	if !slices.Contains(w.Features, needed) {
		return errTooOld("server")
	}
	return nil
}

func errTooOld(peer string) error {
	return errtext.Errorf("%w: the %s is built with bourse from before commit a4fbc666; upgrade the %s", ErrUnsupported, peer, peer)
}

func featureOfTag(tag uint64) string { return "setting" + strconv.FormatUint(tag, 10) }

// settingFeatures returns the features that announce the tagged queue settings of this release.
func settingFeatures() (features []string) {
	for _, s := range model.QueueSettings {
		if s.Tag != 0 {
			features = append(features, featureOfTag(s.Tag))
		}
	}
	return features
}

// KnownSettings returns the settings of this release that a peer has announced.
func KnownSettings(features []string) model.Known {
	known := model.Known{SkipsByDefault: !slices.Contains(features, NeedSafeDefaults.Name)}
	for _, s := range model.QueueSettings {
		if s.Tag != 0 && slices.Contains(features, featureOfTag(s.Tag)) {
			known.Tags = append(known.Tags, s.Tag)
		}
	}
	return known
}
