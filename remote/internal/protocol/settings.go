package protocol

import (
	"slices"
	"strconv"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
)

// featureUntaggedSettings is among the features of a client that knows all queue settings without a tag. A client without it knows those
// through engine.FeatureAMQP.
const featureUntaggedSettings = "groupMaxMessages"

func featureOfTag(tag uint64) string { return "setting" + strconv.FormatUint(tag, 10) }

// SettingFeatures returns the features with which a Hello or a Welcome announces the queue settings of this release.
func SettingFeatures() []string {
	features := []string{featureUntaggedSettings}
	for _, s := range model.QueueSettings {
		if s.Tag != 0 {
			features = append(features, featureOfTag(s.Tag))
		}
	}
	return features
}

// KnownSettings returns the settings of this release that a peer has announced.
func KnownSettings(features []string) model.Known {
	known := model.Known{Through: engine.FeatureAMQP, SkipsByDefault: !slices.Contains(features, NeedSafeDefaults.Name)}
	if slices.Contains(features, featureUntaggedSettings) {
		known.Through = engine.FeatureTenants
	}
	for _, s := range model.QueueSettings {
		if s.Tag != 0 && slices.Contains(features, featureOfTag(s.Tag)) {
			known.Tags = append(known.Tags, s.Tag)
		}
	}
	return known
}
