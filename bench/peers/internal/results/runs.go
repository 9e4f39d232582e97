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

// General returns the comparisons, except for those that have only the workloads on many queues.
func (runs Runs) General() Runs { return slices.DeleteFunc(runs.Comparisons(), (*Run).OnlyManyQueues) }

var manyQueues = []string{Queues1, Queues30, Queues300}

// OnlyManyQueues reports whether r has measured some of the workloads queuesN, and no other.
func (r *Run) OnlyManyQueues() bool {
	for _, s := range r.Systems {
		for workload := range s.Samples {
			if !slices.Contains(manyQueues, workload) {
				return false
			}
		}
	}
	return r.Measured()
}

// dropManyQueues removes the samples of the workloads queuesN from the runs with these delays.
func (runs Runs) dropManyQueues(d Delays) {
	for _, r := range runs {
		if r.Delays != d {
			continue
		}
		for _, s := range r.Systems {
			maps.DeleteFunc(s.Samples, func(workload string, _ []Sample) bool { return slices.Contains(manyQueues, workload) })
		}
	}
}

// Merge adds a run. If there is an earlier one with the same delays and purpose, the systems of the later run are put into that one
// instead, each with a Rerun. They replace its systems of the same name, with all their samples, so they must have the same
// workloads or more.
//
// A run of only the workloads queuesN has a purpose of its own, and outdates what the others have measured of these.
func (runs Runs) Merge(later *Run) (Runs, error) {
	i := slices.IndexFunc(runs, func(r *Run) bool {
		return r.Delays == later.Delays && r.Targets == later.Targets && r.OnlyManyQueues() == later.OnlyManyQueues()
	})
	if i < 0 {
		if later.OnlyManyQueues() {
			runs.dropManyQueues(later.Delays)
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
