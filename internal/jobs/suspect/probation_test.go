package suspect

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// Goal: a process starts suspects once it has shown that it can live, or that it is meant to be brief. replicate/test/internal/crashloop
// tries that with whole programs.

const oneSecond = model.Instant(time.Second)

func TestProbationIsCountedFromTheFirstConsumer(t *testing.T) {
	var p Probation
	p.Begin(100 * oneSecond)
	p.Begin(120 * oneSecond)
	require.True(t, p.Postpones(Message{}, 129*oneSecond, 0))
	require.False(t, p.Postpones(Message{}, 130*oneSecond, 0))
}

func TestASuspectThatComesBackEarlyIsStarted(t *testing.T) {
	var p Probation
	p.Begin(0)
	p.NotePostponed(Message{Ref: 1}, 50*oneSecond)
	require.False(t, p.Postpones(Message{Ref: 1}, oneSecond, 53*oneSecond))
	require.True(t, p.Postpones(Message{Ref: 1}, oneSecond, 55*oneSecond))
	require.True(t, p.Postpones(Message{Ref: 2}, oneSecond, 53*oneSecond))
	for ref := range logapi.Ref(3 * maxPostponed) {
		p.NotePostponed(Message{Ref: ref}, 0)
		require.LessOrEqual(t, len(p.postponed), maxPostponed)
	}
}

func TestOnlyABriefRunWithoutACrashEarnsAWaiver(t *testing.T) {
	begin := func(p *Probation) { p.Begin(0) }
	postpone := func(p *Probation) { p.NotePostponed(Message{}, 0) }
	waive, crash := (*Probation).Waive, (*Probation).NoteCrash
	for name, c := range map[string]struct {
		steps        []func(*Probation)
		lasts        model.Instant
		earns, needs bool
	}{
		"no consumer":           {nil, oneSecond, false, false},
		"no consumer, a waiver": {[]func(*Probation){waive}, 3600 * oneSecond, true, true},
		"no suspect":            {[]func(*Probation){begin}, 20 * oneSecond, true, false},
		"a suspect":             {[]func(*Probation){begin, postpone}, 20 * oneSecond, true, true},
		"a waiver":              {[]func(*Probation){waive, begin}, 20 * oneSecond, true, true},
		"a long run":            {[]func(*Probation){waive, begin}, 60 * oneSecond, false, false},
		"a panic":               {[]func(*Probation){waive, begin, crash}, oneSecond, false, false},
	} {
		var p Probation
		for _, step := range c.steps {
			step(&p)
		}
		require.Equal(t, []bool{c.earns, c.needs}, []bool{p.EarnsWaiver(c.lasts), p.NeedsWaiver(c.lasts)}, name)
	}
}
