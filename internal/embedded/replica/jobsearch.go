package replica

import (
	"cmp"
	"context"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/machine/history"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

var callSearch = newHostCall("searchJobs", browserOf, (*Browser).search)

// Search returns a page of the jobs of one queue of this replica.
func (b *Browser) Search(ctx context.Context, s backend.JobSearch) (backend.FoundJobs, error) {
	return callSearch.do(ctx, b, s)
}

// jobScan makes one page. It holds the replica lock only to copy a few entries, and reads the log without it.
type jobScan struct {
	backend.JobSearch
	browser *Browser
	values  *payload.Values
	def     model.QueueDef
	offset  model.Instant

	found  backend.FoundJobs
	bytes  int           // of found.Jobs
	latest model.Instant // no command that found shows is later
}

func (b *Browser) search(ctx context.Context, req backend.JobSearch) (_ backend.FoundJobs, err error) {
	s := jobScan{JobSearch: req, browser: b, values: b.log.Values()}
	if s.Finished != 0 {
		err = s.scanHistory(ctx)
	} else {
		err = s.scanMessages(ctx)
	}
	if err == nil && len(s.found.Jobs) > 0 {
		err = b.fsync.Await(ctx, s.latest)
	}
	return s.found, cmp.Or(err, ctx.Err())
}

func (s *jobScan) isFull(ctx context.Context) bool {
	return s.found.Scanned >= s.Scan || len(s.found.Jobs) >= s.Limit || s.bytes >= backend.PageBytes || ctx.Err() != nil
}

// look calls f under the lock.
func (s *jobScan) look(id model.QueueID, f func(q *machine.Queue, now model.Instant)) error {
	state := s.browser.state
	if !state.InQueue(id, func(q *machine.Queue) {
		s.def = q.Def
		s.offset = state.MachineLocked().Offset
		f(q, state.NowLocked())
	}) {
		return engine.ErrQueueGone
	}
	return nil
}

// liveJob is a message with its record.
type liveJob struct {
	model.Item
	pins     model.Pins
	attempts model.Attempts

	maxAttempts int
	unknownKind bool
}

func (s *jobScan) scanMessages(ctx context.Context) error {
	cur := &s.found.Cursor
	*cur = s.Cursor
	var wanted lookup
	if s.Filter.ID != "" && s.Filter.Seq == 0 {
		var err error
		wanted, err = s.browser.ids.find(ctx, cur, backend.Wanted{IDs: []string{s.Filter.ID}}, s.Scan)
		if err != nil {
			return err
		}
		s.found.Scanned += wanted.work
	}
	for cur.After.State <= model.StateDying && !s.isFull(ctx) {
		page, next, err := s.nextMessages(cur, &wanted)
		if err != nil {
			return err
		}
		for i := range page {
			if err := s.examineMessage(ctx, &page[i]); err != nil {
				return err
			}
			if s.isFull(ctx) && s.Filter.Seq == 0 {
				next = page[i].Position
				break
			}
		}
		cur.After = next
	}
	return nil
}

func (s *jobScan) nextMessages(cur *backend.Cursor, wanted *lookup) (page []liveJob, next model.Position, _ error) {
	err := s.look(cur.QueueID, func(q *machine.Queue, now model.Instant) {
		cur.End = cmp.Or(cur.End, q.NextSeq)
		var items []model.Item
		next = model.FirstPosition(model.StateDying + 1)
		if s.Filter.Seq == 0 {
			items, next = wanted.browse(q, cur.After, s.messageStates())
		} else if p, _, ok := q.Locate(model.Position{Seq: s.Filter.Seq}); ok {
			items = append(items, q.ItemAt(p))
		}
		for _, item := range items {
			j := liveJob{Item: item, pins: q.Pins(item.Position.Number()), attempts: q.Attempts(item.Position, now)}
			j.maxAttempts, j.unknownKind = q.Outlook(item.Position)
			page = append(page, j)
		}
	})
	return page, next, err
}

// messageStates returns the states for Browse in which a wanted job can be.
func (s *jobScan) messageStates() (states uint8) {
	add := func(state model.State, of ...backend.JobState) {
		if s.Filter.Wants(of...) || s.DeadLetters && s.Filter.Wants(backend.JobDead) {
			states |= 1 << state
		}
	}
	add(model.StateReady, backend.JobWaiting)
	add(model.StateDelayed, backend.JobScheduled, backend.JobRetrying)
	add(model.StateUnacked, backend.JobRunning)
	add(model.StateDying, backend.JobDead)
	return states
}

func stateOf(m *model.Item) backend.JobState {
	switch state := m.Position.State; {
	case state == model.StateReady:
		return backend.JobWaiting
	case state == model.StateUnacked:
		return backend.JobRunning
	case state == model.StateDying:
		return backend.JobDead
	case m.Entry.Failures > 0:
		return backend.JobRetrying
	}
	return backend.JobScheduled
}

func (s *jobScan) examineMessage(ctx context.Context, m *liveJob) error {
	s.found.Scanned++
	arrived := m.Entry.Arrived + s.offset
	j := backend.Job{
		Position: m.Position, State: stateOf(&m.Item), Arrived: arrived, At: arrived, Attempts: m.attempts,
		Error: cmp.Or(m.Note, m.Error), Progress: m.Progress, Journal: m.Journal,
		Tries: &backend.JobTries{Deliveries: m.Entry.Deliveries, Failures: m.Entry.Failures},
	}
	for a := range m.attempts.All {
		j.At = max(j.At, a.Changed())
	}
	if m.Position.State == model.StateDying {
		j.At = m.At + s.offset
		j.Reason = m.Reason.String()
	}
	if m.Position.Number() >= s.found.Cursor.End || !s.Filter.Covers(j.At, j.Attempts) || !s.DeadLetters && !s.Filter.Wants(j.State) {
		return nil
	}
	if !s.read(&j, &m.Entry) {
		if now, err := s.browser.locate(s.def.ID, m.Position); err == nil && now.Entry.Ref == m.Entry.Ref {
			s.found.Unreadable++
		}
		return nil
	}
	if s.isDeadLetter(j.Deaths) {
		j.State = backend.JobDead
		j.DiedIn = j.Deaths[0].Queue
		j.Reason = j.Deaths[0].Reason
		j.Error = j.Deaths[0].Note
	}
	if j.State != backend.JobDead {
		j.Attempt = int(m.Entry.Failures) + 1
		j.MaxAttempts = m.maxAttempts
		j.UnknownKind = m.unknownKind
	}
	if s.DiedIn != nil && !slices.Contains(s.DiedIn, j.DiedIn) || !s.Filter.Wants(j.State) || !s.offer(&j, m.pins) {
		return nil
	}
	return s.browser.awaitDurable(ctx, s.def.ID, &m.Item)
}

// isDeadLetter tells a dead job from one that was replayed, and from one that has reached its job queue by the TTL of a plain queue.
func (s *jobScan) isDeadLetter(deaths []model.Death) bool {
	if !s.DeadLetters || len(deaths) == 0 {
		return false
	}
	returned := slices.ContainsFunc(deaths, func(d model.Death) bool { return d.Queue == s.def.DeclaredName() })
	source, _ := s.browser.env.Routes.Load().Named(deaths[0].Queue)
	waited := s.def.KeepsHistory() && !source.KeepsHistory() && deaths[0].Reason == model.DeadExpired.String()
	return s.def.ID == model.ParkingID || !returned && !waited
}

func (s *jobScan) scanHistory(ctx context.Context) error {
	blocks, more, expired, err := s.nextBlocks()
	if err != nil || len(blocks) == 0 {
		return err
	}
	var jobs []history.Job
	var serials []uint64
	for _, b := range slices.Backward(blocks) {
		jobs = jobs[:0]
		serials = serials[:0]
		for serial, j := range b.All {
			jobs = append(jobs, *j)
			serials = append(serials, serial)
		}
		for i := len(jobs) - 1; i >= 0; i-- {
			p := s.positionOf(jobs[i].At, serials[i])
			switch {
			case !s.isUnread(jobs[i].At, serials[i]):
			case jobs[i].At <= expired || p.At < s.Filter.Since:
				return nil
			case s.isFull(ctx):
				p.Serial++
				s.found.Before = p
				return nil
			default:
				s.examineFinished(&jobs[i], p)
			}
		}
		s.found.Scanned++
	}
	if more {
		s.found.Before = s.positionOf(blocks[0].Start())
	}
	return nil
}

func (s *jobScan) positionOf(at model.Instant, serial uint64) backend.JobPosition {
	return backend.JobPosition{At: at + s.offset, Queue: s.Finished, Serial: serial}
}

// isUnread reports whether a finished job is older than the place where the search goes on. Within one history only the serial counts,
// because a correction of the wall clock since the previous page has moved the times of all jobs.
func (s *jobScan) isUnread(at model.Instant, serial uint64) bool {
	if s.Before.Queue == s.Finished {
		return serial < s.Before.Serial
	}
	return s.positionOf(at, serial).Compare(s.Before) < 0
}

func (s *jobScan) nextBlocks() (blocks []history.Block, more bool, expired model.Instant, _ error) {
	const most = 64
	err := s.look(s.Finished, func(q *machine.Queue, now model.Instant) {
		var list *history.List
		list, expired = q.History(now)
		blocks, more = list.Newest(most, s.isUnread)
	})
	return blocks, more, expired, err
}

var fateStates = [...]backend.JobState{
	model.FateDone: backend.JobDone, model.FateDead: backend.JobDead, model.FateCancelled: backend.JobCancelled,
}

func (s *jobScan) examineFinished(f *history.Job, p backend.JobPosition) {
	neverFailed := f.Attempts == "" && f.Fate != model.FateDead
	if !s.Filter.Wants(fateStates[f.Fate]) || s.Filter.Seq != 0 && s.Filter.Seq != f.Number || s.Filter.Error != "" && neverFailed ||
		!s.Filter.Covers(p.At, f.Attempts) {
		return
	}
	s.found.Scanned++
	j := backend.Job{
		Position: model.Position{Seq: f.Number}, Serial: p.Serial, State: fateStates[f.Fate], Arrived: f.Arrived + s.offset, At: p.At,
		Attempts: f.Attempts, Journal: f.Journal,
	}
	if !s.read(&j, &model.Entry{Ref: f.Ref, Part: f.Part, Size: f.Size}) {
		_ = s.look(s.Finished, func(q *machine.Queue, now model.Instant) { // without its queue, the job is gone and not unreadable
			if list, _ := q.History(now); list.Has(p.Serial) {
				s.found.Unreadable++
			}
		})
		return
	}
	if s.DiedIn != nil && (len(j.Deaths) == 0 || !slices.Contains(s.DiedIn, j.Deaths[0].Queue)) {
		return
	}
	last := model.Attempt{Began: p.At - model.Instant(f.Ran), Ran: f.Ran, End: model.AttemptCancelled, Worker: f.Worker}
	switch f.Fate {
	case model.FateDone:
		last.End = model.AttemptDone
		j.Result = f.Text
	case model.FateDead:
		j.Reason = f.Reason.String()
		j.Error = f.Text
	case model.FateCancelled:
	}
	if f.Worker != "" {
		j.Attempts, _ = j.Attempts.With(last)
	}
	s.offer(&j, f.Pins)
}

// bytesOfOneJob makes reading a large message count as the work of several.
const bytesOfOneJob = 4 << 10

// read reads the message of j.
func (s *jobScan) read(j *backend.Job, e *model.Entry) bool {
	s.found.Scanned += int(e.Size / bytesOfOneJob)
	var err error
	j.Deaths, err = s.browser.log.ReadMessage(nil, e.Ref, e.Part, e.Size, &j.Message)
	return err == nil
}

// offer adds j to the page or to its figures if it matches the rest of the filter. It reports whether the page shows j.
func (s *jobScan) offer(j *backend.Job, pins model.Pins) bool {
	if !s.Filter.MatchesMessage(&j.Message) {
		return false
	}
	if s.Filter.Error != "" || s.Filter.Text != "" || !s.Count {
		s.found.Scanned += len(slices.Collect(j.Attempts.Spans))
		j.Attempts = s.values.Attempts(j.Attempts)
	}
	if s.Filter.Error != "" && !s.Filter.MatchesError(j) || !s.Filter.MatchesText(j) {
		return false
	}
	if s.Count {
		s.found.Figures.Add(j.Figure())
		return false
	}
	most := model.MaxValueBytes
	if s.Filter.ID != "" {
		most = model.MaxLargeValueBytes
	}
	j.Journal = s.values.Journal(j.Journal, pins, most)
	j.Progress = s.values.Of(j.Progress, pins)
	j.Result = s.values.Of(j.Result, pins)
	if s.values.Err != nil {
		s.found.Unreadable++
		s.values.Err = nil
	}
	j.Queue = s.def.DeclaredName()
	j.QueueID = s.def.ID
	j.Offset = s.offset
	s.found.Jobs = append(s.found.Jobs, *j)
	s.bytes += j.Bytes()
	s.latest = max(s.latest, j.At-s.offset)
	return true
}
