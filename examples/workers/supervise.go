package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/remote"
)

const (
	jobsPerRound = 100
	deploys      = 5
	pollInterval = 20 * time.Millisecond
)

// supervisor starts and kills the processes, and sends the requests of the web process's users.
type supervisor struct {
	fail      context.CancelCauseFunc
	config    webConfig
	processes []*process
	pending   []string // the IDs of confirmed jobs whose outcome is not known yet
	jobLog    jobLog
	slow      error // a deploy has taken more than half of the lease
}

func supervise(ctx context.Context, lease time.Duration) (err error) {
	dir, err := os.MkdirTemp("", "bourse-workers-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	ctx, cancel := context.WithTimeoutCause(ctx, 2*time.Minute+2*lease, errors.New("the jobs are not done in time"))
	defer cancel()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)

	s := &supervisor{
		fail: fail, jobLog: jobLog{jobs: map[string]*entry{}},
		config: webConfig{dir: dir, http: "127.0.0.1:0", broker: "127.0.0.1:0", secret: rand.Text() + rand.Text(), lease: lease},
	}
	err = s.run(ctx)
	for _, p := range s.processes {
		p.kill()
	}
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return errors.Join(s.jobLog.report(os.Stdout), s.slow)
}

func (s *supervisor) run(ctx context.Context) error {
	site, err := s.startWeb(ctx)
	if err != nil {
		return err
	}
	var running atomic.Int32 // jobs that worker 1 has started and not finished
	first, err := s.startWorker(1, &running)
	if err != nil {
		return err
	}
	if _, err := s.startWorker(2, new(atomic.Int32)); err != nil {
		return err
	}
	fmt.Println("started a web process and two workers")

	for n := 0; n < jobsPerRound || running.Load() == 0; n++ {
		if err := s.signUp(ctx, 1, n); err != nil {
			return err
		}
	}
	first.kill()
	fmt.Printf("killed worker 1 while it was running %d jobs\n", running.Load())
	if err := s.awaitOutcomes(ctx); err != nil {
		return err
	}
	fmt.Println("worker 2 has taken over")

	for n := range deploys {
		site, err = s.deploy(ctx, site, n)
		if err != nil {
			return err
		}
	}
	return s.awaitOutcomes(ctx)
}

// startWeb returns when the web process listens. After a restart the workers find it at the same address.
func (s *supervisor) startWeb(ctx context.Context) (*process, error) {
	c, listening := &s.config, make(chan []string, 1) // it prints one line
	args := []string{"-lease", c.lease.String(), "web", c.dir, "127.0.0.1:0", c.broker}
	p, err := start(s.fail, "BOURSE_SECRET="+c.secret, func(words []string) { listening <- words }, args...)
	if err != nil {
		return nil, err
	}
	s.processes = append(s.processes, p)
	select {
	case words := <-listening:
		c.http = words[1]
		c.broker = words[2]
		return p, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (s *supervisor) startWorker(n int, running *atomic.Int32) (*process, error) {
	token, err := remote.NewToken(s.config.secret, "worker")
	if err != nil {
		return nil, err
	}
	p, err := start(s.fail, "BOURSE_TOKEN="+token, func(words []string) {
		s.jobLog.update(words[1], func(e *entry) {
			switch words[0] {
			case "started":
				e.started = append(e.started, n)
				running.Add(1)
			case "finished":
				e.finished = true
				running.Add(-1)
			default:
				e.cancelled = strings.Join(words[2:], " ")
				running.Add(-1)
			}
		})
	}, "worker", s.config.broker)
	if err == nil {
		s.processes = append(s.processes, p)
	}
	return p, err
}

func (s *supervisor) signUp(ctx context.Context, round, n int) error {
	_, err := s.enqueue(ctx, round, fmt.Sprintf("/signup?email=user%d.%d@example.com", round, n))
	return err
}

func (s *supervisor) enqueue(ctx context.Context, round int, path string) (id string, err error) {
	if err := s.call(ctx, http.MethodPost, path, &id); err != nil {
		return "", err
	}
	s.pending = append(s.pending, id)
	s.jobLog.update(id, func(e *entry) { e.round = round })
	return id, nil
}

// awaitOutcomes polls until each pending job has ended, or is unknown to the broker.
func (s *supervisor) awaitOutcomes(ctx context.Context) error {
	poll := time.NewTicker(pollInterval)
	defer poll.Stop()
	for len(s.pending) > 0 {
		var status bourse.Status
		switch err := s.call(ctx, http.MethodGet, "/jobs/"+s.pending[0], &status); {
		case errors.Is(err, bourse.ErrNotFound): // lost
		case err != nil:
			return err
		case status.State == bourse.JobDone:
			s.jobLog.update(s.pending[0], func(e *entry) { e.done = true })
		case status.State != bourse.JobDead && status.State != bourse.JobCancelled:
			<-poll.C
			continue
		}
		s.pending = s.pending[1:]
	}
	return nil
}

// call makes a request to the web process, and decodes the response into result.
func (s *supervisor) call(ctx context.Context, method, path string, result any) error {
	request, err := http.NewRequestWithContext(ctx, method, "http://"+s.config.http+path, nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	switch response.StatusCode {
	case http.StatusOK:
		return json.NewDecoder(response.Body).Decode(result)
	case http.StatusNotFound:
		return bourse.ErrNotFound
	}
	return fmt.Errorf("%s %s: %s", method, path, response.Status)
}
