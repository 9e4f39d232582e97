package app

import (
	"bytes"
	"errors"
	"os"
	"runtime/pprof"

	"github.com/boursemq/bourse/internal/test/levels"
)

// countResources returns what this process holds, which in a bubble includes the harness. If profile is not empty, it is the file for a
// heap profile.
func countResources(profile string) (levels.Resources, error) {
	held, err := levels.Own()
	if err != nil || profile == "" {
		return held, err
	}
	var b bytes.Buffer
	err = pprof.WriteHeapProfile(&b)
	return held, errors.Join(err, os.WriteFile(profile, b.Bytes(), 0o600))
}
