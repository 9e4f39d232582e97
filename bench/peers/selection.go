package main

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/bench/peers/internal/results"
	"github.com/boursemq/bourse/bench/peers/internal/runner"
	"github.com/boursemq/bourse/bench/peers/internal/system"
	"github.com/boursemq/bourse/bench/peers/internal/workload"
)

// selection returns a Plan.Selects for the flags -systems and -workloads. A measurement must match both.
func selection(systemList, workloadList string) (func(system, workload string) bool, error) {
	systems, err := choose("system", systemList, systemNames())
	if err != nil {
		return nil, err
	}
	workloads, err := choose("workload", workloadList, workloadNames())
	if err != nil {
		return nil, err
	}
	selects := func(s, w string) bool { return slices.Contains(systems, s) && slices.Contains(workloads, w) }
	for _, setup := range system.Catalog {
		for _, row := range setup.Rows {
			runs := slices.ContainsFunc(row.Workloads, func(w string) bool { return selects(row.Name, w) })
			if !runs && slices.Contains(strings.Split(systemList, ","), row.Name) {
				return nil, fmt.Errorf("%s runs none of the selected workloads; it has %s", row.Name, strings.Join(row.Workloads, ", "))
			}
		}
	}
	return selects, nil
}

// repetition returns a Plan.Repeats for the flag -repeat. A list without a system stands for all systems, and likewise for workloads.
func repetition(list string) (func(system, workload string) bool, error) {
	chosen, err := choose("system or workload", list, slices.Concat(systemNames(), workloadNames()))
	allows := func(name string, kind []string) bool {
		limited := slices.ContainsFunc(kind, func(other string) bool { return slices.Contains(chosen, other) })
		return !limited || slices.Contains(chosen, name)
	}
	return func(s, w string) bool { return allows(s, systemNames()) && allows(w, workloadNames()) }, err
}

// choose returns the names that match the patterns in list.
func choose(kind, list string, all []string) (chosen []string, _ error) {
	if list == "" {
		return all, nil
	}
	for pattern := range strings.SplitSeq(list, ",") {
		before := len(chosen)
		for _, name := range all {
			if matches, _ := path.Match(pattern, name); matches { // a malformed pattern matches nothing
				chosen = append(chosen, name)
			}
		}
		if len(chosen) == before {
			return nil, fmt.Errorf("there is no %s %q; choose from %s", kind, pattern, strings.Join(all, ", "))
		}
	}
	return chosen, nil
}

// targetPlans returns the plans for those results.Waits that base selects: one for each set of delays, in one model of the disk or, for "",
// in both. Each also measures the floor's lone confirm, which is the unit.
func targetPlans(base runner.Plan, only results.DiskModel) (plans []runner.Plan, _ error) {
	for _, model := range results.DiskModels {
		for _, hop := range []time.Duration{0, results.TargetHop} {
			waits := slices.DeleteFunc(slices.Clone(results.Waits), func(w results.Wait) bool {
				return w.Hop != hop || !base.Selects(w.System, w.Workload)
			})
			if len(waits) == 0 || only != "" && only != model {
				continue
			}
			waits = append(waits, results.Unit)
			p := base
			p.Delays = waits[0].Delays(model)
			p.Selects = func(system, workload string) bool {
				return slices.ContainsFunc(waits, func(w results.Wait) bool { return w.System == system && w.Workload == workload })
			}
			plans = append(plans, p)
		}
	}
	if len(plans) == 0 {
		var rows []string
		for _, w := range results.Waits {
			rows = append(rows, w.System+" "+w.Workload)
		}
		return nil, fmt.Errorf("-systems and -workloads select no row of -targets; it has %s", strings.Join(rows, ", "))
	}
	return plans, nil
}

func systemNames() (names []string) {
	for _, setup := range system.Catalog {
		for _, row := range setup.Rows {
			names = append(names, row.Name)
		}
	}
	return names
}

func workloadNames() (names []string) {
	for _, w := range workload.All {
		names = append(names, w.Name)
	}
	slices.Sort(names)
	return names
}
