package fsm

import (
	"bytes"
	"testing"

	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/replicate/internal/bodystore"
)

// Goal: no bytes in place of a log entry or a snapshot bring more than the refusal that is meant for them. Method: fuzz targets over the
// decoders. An unknown log entry is a panic on purpose, with a text of its own: an old binary must stop before a newer log.

func FuzzSnapshot(f *testing.F) {
	f.Add([]byte(snapshotMagic))
	f.Add(bytes.Repeat([]byte{0}, snapshotHeader))
	f.Fuzz(func(t *testing.T, b []byte) {
		into := bodystore.NewInMemory()
		_, err := readSnapshot(bytes.NewReader(b), nil, enginetest.NewMachine(), into, nil)
		if err == nil && into.Len() > len(b) {
			t.Fatalf("%d commands out of %d bytes", into.Len(), len(b))
		}
	})
}
