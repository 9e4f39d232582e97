package bourse

import (
	"sync"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// bytesBackend is a second implementation of backend.Backend. It passes every argument, result and error through bytes, as a connection to
// another process would, so the API shares no memory with the backend behind it. Only contexts are passed on as they are.
type bytesBackend struct {
	backend.Relayer // only a server calls it
	backend.Flows   // package flow tests it through a real connection
	far             backend.Backend
	confirms        pendingConfirms

	mu        sync.Mutex        // guards below
	farLatest *machine.Topology // the last one that far has returned
	latest    *machine.Topology // its decoded copy
}

// ThroughBytes returns a broker that reaches the backend of b through a bytesBackend. Close it in place of b.
func ThroughBytes(b *Broker) *Broker {
	return brokerOn(&bytesBackend{Relayer: b.backend, Flows: b.backend, far: b.backend}, b.clock, b.log)
}

func (w *bytesBackend) HandOver() { w.far.HandOver() }

func (w *bytesBackend) Close() error { return viaBytes(w.far.Close()) }

func (w *bytesBackend) Topology() (*machine.Topology, machine.SessionID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	t, session := w.far.Topology()
	if t != w.farLatest {
		decoded, err := machine.DecodeTopology(t.AppendTo(nil))
		if err != nil {
			panic(err)
		}
		w.farLatest, w.latest = t, decoded
	}
	return w.latest, session
}

func (w *bytesBackend) Known() *machine.Topology {
	t, _ := w.Topology()
	return t
}
