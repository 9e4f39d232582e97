package dbtest_test

// This file draws durable programs, and says what effects they must have. programruns_test.go runs them.

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// A program is the handler of a durable job. It runs its calls, and then again after each durable.Continue.
type program struct {
	calls       []call
	generations int
	returns     []bool // of the unique jobs that follow it: each passes Once, and then fails (true) or is released
}

type callKind int

const (
	stepCall callKind = iota
	sleepCall
	awaitCall
	awaitAnyCall
	versionCall
	loopCall
)

// A fault is what a step's function does at its first call. Any further call would succeed.
type fault int

const (
	noFault  fault = iota
	declined       // it fails, and the handler takes the other branch
	rejected       // likewise, with bourse.Reject
	flaky          // it fails before its effect, and the handler returns the error
	reported       // likewise, but the handler first notifies somebody in another step
	lateFail       // it fails after its Once has committed, and the handler returns the error
)

type call struct {
	kind      callKind
	name      string
	once      bool // the step has its effect within Once
	fault     fault
	wait      time.Duration
	signalled bool
	rounds    int
	then      []call // after a success or a signal; the body of a loop
	otherwise []call // after a handled error or a timeout
}

const day = 24 * time.Hour

func drawProgram(r *rand.Rand) program {
	names := 0
	var draw func(least, depth int) []call
	draw = func(least, depth int) (calls []call) {
		for n := least + r.IntN(3); n > 0 && depth < 3; n-- {
			names++
			c := call{name: fmt.Sprint("c", names), wait: pick(r, time.Hour, 30*day, 30*day, 45*day), signalled: r.IntN(2) == 0}
			c.kind = pick(r, stepCall, stepCall, stepCall, stepCall, sleepCall, sleepCall, awaitCall, awaitAnyCall, versionCall, loopCall)
			switch c.kind {
			case stepCall:
				c.fault = pick(r, noFault, noFault, noFault, declined, declined, rejected, flaky, reported, lateFail)
				c.once = r.IntN(3) > 0 || c.fault == lateFail
			case loopCall:
				c.rounds = 2
			}
			if c.kind != sleepCall {
				c.then = draw(0, depth+1+r.IntN(2))
				c.otherwise = draw(0, depth+1)
			}
			calls = append(calls, c)
		}
		return calls
	}
	p := program{calls: draw(3, 0), generations: pick(r, 1, 1, 2)}
	for range 2 + r.IntN(2) {
		p.returns = append(p.returns, r.IntN(2) == 0)
	}
	return p
}

func pick[T any](r *rand.Rand, among ...T) T { return among[r.IntN(len(among))] }

// walk makes the calls, each with a name that has the rounds of its loops. do reports which branch follows.
func walk(calls []call, rounds string, do func(c call) (then bool, err error)) error {
	for _, c := range calls {
		c.name += rounds
		for round := range c.rounds {
			if err := walk(c.then, fmt.Sprint(rounds, ".", round), do); err != nil {
				return err
			}
		}
		if c.kind == loopCall {
			continue
		}
		then, err := do(c)
		if err != nil {
			return err
		}
		branch := c.otherwise
		if then {
			branch = c.then
		}
		if err := walk(branch, rounds, do); err != nil {
			return err
		}
	}
	return nil
}

func effectOf(generation int, name string) string { return fmt.Sprint(generation, "/", name) }

// effects returns the effects of p as ordinary Go code that is never interrupted.
func (p program) effects() (all []string) {
	for generation := range p.generations {
		_ = walk(p.calls, "", func(c call) (bool, error) {
			switch {
			case c.kind == awaitCall, c.kind == awaitAnyCall:
				return c.signalled, nil
			case c.kind != stepCall:
				return true, nil
			case c.fault == declined, c.fault == rejected:
				return false, nil
			case c.fault == reported:
				all = append(all, effectOf(generation, "report-"+c.name))
			}
			all = append(all, effectOf(generation, c.name))
			return true, nil
		})
	}
	for i := range p.returns {
		all = append(all, fmt.Sprint("unique ", i))
	}
	return all
}
