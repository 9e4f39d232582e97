package server

import (
	"slices"
	"testing"
)

// WithoutFeature makes all servers lack a feature until the test ends.
func WithoutFeature(t *testing.T, feature string) {
	all := features
	t.Cleanup(func() { features = all })
	features = slices.DeleteFunc(slices.Clone(all), func(name string) bool { return name == feature })
}
