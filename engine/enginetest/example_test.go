package enginetest_test

import (
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/engine/enginetest"
)

// This is the whole test of an engine that stores its data in a directory. Replace NewLocalEngine with the constructor of your engine.
func ExampleRun() {
	var t *testing.T // the parameter of your test function

	enginetest.Run(t, func(t *testing.T) enginetest.Harness {
		dir := t.TempDir() // outlives each engine, so that the suite can restart it
		return enginetest.Harness{
			Open: func() (engine.Engine, error) { return bourse.NewLocalEngine(dir, bourse.LocalOptions{}) },
		}
	})
}
