// Package tagged gives tests a queue setting of a future release. It turns an existing setting into a tagged one, so that no struct needs
// a field for tests. That changes the whole process until the test ends, so such a test cannot be parallel.
package tagged

import (
	"slices"
	"testing"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
)

// The values of the setting that Concurrency makes.
const (
	JobQueue = 6
	Off      = model.MaxConcurrency
)

// Concurrency makes Queue.Concurrency a new setting of JobQueue.
func Concurrency(t testing.TB) { Setting(t, "Concurrency", JobQueue, Off) }

// Setting moves a row to the end of model.QueueSettings, and gives it the next tag.
func Setting(t testing.TB, name string, jobQueue, off any) {
	t.Setenv("BOURSE_TEST_TAGGED", name) // This makes package testing refuse a parallel test.
	before := model.QueueSettings
	t.Cleanup(func() { model.QueueSettings = before })
	row := *model.SettingNamed(name)
	row.Since = engine.FeatureSafeDefaults
	row.Tag = before[len(before)-1].Tag + 1
	row.JobQueue = jobQueue
	row.Off = off
	others := slices.DeleteFunc(slices.Clone(before), func(s model.Setting) bool { return s.Name == name })
	model.QueueSettings = append(others, row)
}

// All returns a peer that knows every setting.
func All() model.Known {
	var known model.Known
	for _, s := range model.QueueSettings {
		known.Tags = append(known.Tags, s.Tag)
	}
	return known
}
