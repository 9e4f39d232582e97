package main

import (
	"context"
	"fmt"
	"time"
)

// deploy replaces the web process while long and short jobs run, and returns the new process. Every other deploy is a kill.
func (s *supervisor) deploy(ctx context.Context, old *process, n int) (*process, error) {
	const shortJobs = jobsPerRound / deploys
	lease := s.config.lease
	long, err := s.startLongJob(ctx, lease*3/4)
	if err != nil {
		return nil, err
	}
	for i := range shortJobs { // the last ones end while there is no broker
		if err := s.signUp(ctx, 2, n*shortJobs+i); err != nil {
			return nil, err
		}
	}
	began := time.Now()
	running := s.running()
	late := s.jobLog.get(long).finished
	how := "killed"
	if n%2 == 0 {
		old.kill()
	} else {
		how = "stopped"
		if err := old.stop(); err != nil {
			return nil, err
		}
	}
	site, err := s.startWeb(ctx)
	if err != nil {
		return nil, err
	}
	took := time.Since(began).Round(time.Millisecond)
	fmt.Printf("deploy %d: %s the web process under %d running jobs; it was back after %v\n", n+1, how, running, took)
	if late || took > lease/2 {
		s.slow = fmt.Errorf("deploy %d or the requests before it have taken more than half of the lease; try a longer -lease", n+1)
	}
	return site, nil
}

// startLongJob returns when a worker has started the job.
func (s *supervisor) startLongJob(ctx context.Context, takes time.Duration) (id string, err error) {
	id, err = s.enqueue(ctx, 2, "/newsletter?takes="+takes.String())
	for err == nil && len(s.jobLog.get(id).started) == 0 {
		<-time.After(pollInterval)
		err = ctx.Err()
	}
	return id, err
}

// running returns the number of jobs that a worker has started and not finished.
func (s *supervisor) running() (count int) {
	for _, id := range s.pending {
		if e := s.jobLog.get(id); len(e.started) > 0 && !e.finished {
			count++
		}
	}
	return count
}
