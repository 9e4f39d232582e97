package model

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestFlowAdditionCheck(t *testing.T) {
	for field, corrupt := range map[string]func(*FlowAddition){
		"ID":            func(a *FlowAddition) { a.Flow = "a/b" },
		"ID ":           func(a *FlowAddition) { a.Flow = strings.Repeat("x", MaxFlowIDBytes+1) },
		"Name":          func(a *FlowAddition) { a.Name = "\n" },
		"OnDead":        func(a *FlowAddition) { a.Policy = FlowContinues + 1 },
		"Retention":     func(a *FlowAddition) { a.Retention = MaxStatusWindow + 1 },
		"Steps":         func(a *FlowAddition) { a.Before = -1 },
		"Step.Name":     func(a *FlowAddition) { a.Steps[0].Name = strings.Repeat("x", MaxStepNameBytes+1) },
		"Kind.Name":     func(a *FlowAddition) { a.Steps[0].Kind = strings.Repeat("x", 256) },
		"Message.Delay": func(a *FlowAddition) { a.Steps[0].Delay = -1 },
		"Step.After":    func(a *FlowAddition) { a.Steps[0].After = []string{""} },
		"Step.After ":   func(a *FlowAddition) { a.Steps[0].After = make([]string, MaxStepAfter+1) },
	} {
		a := FlowAddition{Flow: "f", FlowSettings: FlowSettings{Retention: time.Hour}, Steps: []NewStep{{Name: "a"}}}
		require.Nil(t, a.Check())
		corrupt(&a)
		require.Equal(t, strings.TrimSpace(field), a.Check().Field)
	}
}

// Fingerprints are stored, so they must never change.
func TestGoldenFingerprint(t *testing.T) {
	s := NewStep{Name: "a", After: []string{"c", "b"}, Delay: time.Second}
	m := Message{
		RoutingKey: "q", Priority: 1, GroupID: "g", TTL: time.Minute, Timeout: time.Hour, MaxRetries: 3,
		Retry:   &Backoff{Min: time.Second},
		Headers: map[string]any{KindHeader: "k", "n": 1}, Properties: []byte("p"), Body: []byte("body"),
	}
	small := Fingerprint(&s, &m)
	m.Body = slices.Repeat(m.Body, 100)
	require.Equal(t, []uint64{0x395ba2c7eff206a5, 0xd5d1d9643b60d87d}, []uint64{small, Fingerprint(&s, &m)})
}
