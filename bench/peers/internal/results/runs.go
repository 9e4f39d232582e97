package results

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
)

// Runs is the content of a file of results.
type Runs []*Run

// Load reads files that Save has written, and merges them in order.
func Load(paths ...string) (all Runs, _ error) {
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		var runs Runs
		if err := json.Unmarshal(text, &runs); err != nil {
			return nil, fmt.Errorf("%s holds no results of a run: %w", path, err)
		}
		if slices.Contains(runs, nil) || !runs.Measured() {
			return nil, fmt.Errorf("%s holds no results of a run", path)
		}
		for _, r := range runs {
			all, err = all.Merge(r)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", path, err)
			}
		}
	}
	return all, nil
}

// Save writes the runs as JSON.
func (runs Runs) Save(path string) error {
	text, err := json.MarshalIndent(runs, "", "\t")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o644)
}

// Measured reports whether any run has a sample.
func (runs Runs) Measured() bool { return slices.ContainsFunc(runs, (*Run).Measured) }

// Comparisons returns the runs that are not for the targets.
func (runs Runs) Comparisons() Runs {
	return slices.DeleteFunc(slices.Clone(runs), func(r *Run) bool { return r.Targets })
}

// Targets returns the runs for the targets.
func (runs Runs) Targets() Runs {
	return slices.DeleteFunc(slices.Clone(runs), func(r *Run) bool { return !r.Targets })
}

// General returns the comparisons that have no Scope.
func (runs Runs) General() Runs {
	return slices.DeleteFunc(runs.Comparisons(), func(r *Run) bool { return r.Scope() != "" })
}

// Scope is a part of the comparison that can be measured anew without the rest, also on another machine, since it has tables of its own.
type Scope string

// The scopes, as the headings name them.
const (
	ManyQueues       Scope = "many queues"
	ClusterLatencies Scope = "clusters"
	DeadLetters      Scope = "dead letters"
)

func scopeOf(s System, workload string) Scope {
	switch {
	case slices.Contains([]string{Queues1, Queues30, Queues300}, workload):
		return ManyQueues
	case s.Nodes > 1 && slices.Contains([]string{W4, W4Leader, W5}, workload):
		return ClusterLatencies
	case workload == Dead:
		return DeadLetters
	}
	return ""
}

// Scope returns the scope that has all samples of r, or "" if there is none.
func (r *Run) Scope() Scope {
	var all []Scope
	for _, s := range r.Systems {
		for workload := range s.Samples {
			all = append(all, scopeOf(s, workload))
		}
	}
	all = slices.Compact(all)
	if len(all) != 1 || r.Targets {
		return ""
	}
	return all[0]
}

// drop removes the samples of a scope from the comparisons with these delays.
func (runs Runs) drop(scope Scope, d Delays) {
	for _, r := range runs.Comparisons() {
		if r.Delays != d {
			continue
		}
		for _, s := range r.Systems {
			maps.DeleteFunc(s.Samples, func(workload string, _ []Sample) bool { return scopeOf(s, workload) == scope })
		}
	}
}

// Merge adds a run. If there is an earlier one with the same delays and purpose, the systems of the later run are put into that one
// instead, each with a Rerun. They replace its systems of the same name, with all their samples, so they must have the same
// workloads or more.
//
// A run with a Scope has a purpose of its own, and outdates what the others have measured within that scope.
func (runs Runs) Merge(later *Run) (Runs, error) {
	i := slices.IndexFunc(runs, func(r *Run) bool {
		return r.Delays == later.Delays && r.Targets == later.Targets && r.Scope() == later.Scope()
	})
	if i < 0 {
		if later.Scope() != "" {
			runs.drop(later.Scope(), later.Delays)
		}
		return append(runs, later), nil
	}
	r := runs[i]
	if r.Seconds != later.Seconds || r.Backlog != later.Backlog || r.Limit != later.Limit {
		return nil, fmt.Errorf("`%s` cannot complete `%s`: -seconds, -backlog and -limit must be the same", later.Command, r.Command)
	}
	for _, s := range later.Systems {
		if s.Rerun == nil {
			s.Rerun = &later.Origin
		}
		earlier := r.System(s.Name)
		if earlier == nil {
			r.Systems = append(r.Systems, s)
			continue
		}
		for workload := range earlier.Samples {
			if len(s.Samples[workload]) == 0 && s.Failed == "" {
				return nil, fmt.Errorf("`%s` would replace %s without its workload %s; measure that too", later.Command, s.Name, workload)
			}
		}
		*earlier = s
	}
	return runs, nil
}
