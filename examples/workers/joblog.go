package main

import (
	"fmt"
	"io"
	"slices"
	"sync"
)

// jobLog is the supervisor's record of every job. It is safe for concurrent use.
type jobLog struct {
	mu   sync.Mutex
	jobs map[string]*entry // by ID
}

type entry struct {
	round    int   // the round in which the web process confirmed the job: 1 or 2
	started  []int // the worker of each run
	finished bool  // a handler has run to its end
	done     bool  // according to the broker
}

func (l *jobLog) update(id string, change func(*entry)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.jobs[id] == nil {
		l.jobs[id] = &entry{}
	}
	change(l.jobs[id])
}

// report prints the totals. It returns an error unless the broker and a worker agree that each job is done.
func (l *jobLog) report(out io.Writer) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	var done, workerKilled, webKilled, stalled int
	for _, e := range l.jobs {
		if e.done && e.finished {
			done++
		}
		switch {
		case len(e.started) < 2:
		case e.round == 2:
			webKilled++
		case slices.Contains(e.started, 1):
			workerKilled++
		default:
			stalled++
		}
	}
	lost := len(l.jobs) - done
	fmt.Fprintf(out, "\n%d jobs confirmed, %d done, %d lost\n", len(l.jobs), done, lost)
	fmt.Fprintf(out, "%d ran twice because worker 1 was killed before it had acked them\n", workerKilled)
	fmt.Fprintf(out, "%d ran twice because the web process was killed before their acks were on disk\n", webKilled)
	if stalled > 0 {
		fmt.Fprintf(out, "%d ran twice because worker 2 stalled for longer than its lease\n", stalled)
	}
	if lost > 0 {
		return fmt.Errorf("%d confirmed jobs are not done", lost)
	}
	return nil
}
