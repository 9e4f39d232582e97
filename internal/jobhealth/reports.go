package jobhealth

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"
	"unicode"

	"github.com/boursemq/bourse/internal/model"
)

const (
	// MaxReported limits the entries of the report of one process.
	MaxReported = 32
	// maxListed limits the problems of all processes together.
	maxListed = 256
	// maxCount limits a reported Count, so that no sum overflows.
	maxCount = math.MaxInt32 / maxListed
)

// reasons are those that a process can report, the most urgent first.
var reasons = []string{
	model.ProblemOutboxStalled, model.ProblemHandlerStuck, model.ProblemJobsFailing, model.ProblemUnknownKind, model.ProblemOptionIgnored,
	reasonHandled,
}

// Source has the problems that other processes have reported, or that of an outbox.
type Source struct {
	// List returns entries that have passed Checked, and must not block.
	List func() []model.JobProblem
	// Peers says that the processes are other nodes. Each of those reports to all, so their problems are not passed on.
	Peers bool
}

// AddSource includes the problems of s until remove is called.
func (m *Monitor) AddSource(s Source) (remove func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sources[&s] = struct{}{}
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.sources, &s)
	}
}

// Changed says that the problems of this process or of a Source may have changed.
func (m *Monitor) Changed() {
	if m.env.Report != nil {
		m.env.Report()
	}
}

// Shared returns the report of this process, for its server or for the other nodes. It includes the problems of its clients.
func (m *Monitor) Shared() []model.JobProblem {
	all := m.gather(func(s *Source) bool { return !s.Peers })
	return all[:min(len(all), MaxReported)]
}

// AddTo appends all known problems to those of a backend's statistics. If that backend is a client, its server may have listed some of
// them already. The result must pass through Visible before a user sees it.
func (m *Monitor) AddTo(listed []model.JobProblem) []model.JobProblem {
	has := map[identity]bool{}
	for i := range listed {
		has[identityOf(&listed[i])] = true
	}
	all := m.gather(func(*Source) bool { return true })
	all = slices.DeleteFunc(all, func(p model.JobProblem) bool { return has[identityOf(&p)] })
	return append(slices.Clip(listed), all[:min(len(all), maxListed)]...)
}

// Visible removes, in place, the entries that are no problems, and the problems that those refute.
func Visible(all []model.JobProblem) []model.JobProblem {
	handled := map[key]bool{}
	for i := range all {
		if p := &all[i]; p.Reason == reasonHandled {
			handled[key{p.Queue, p.Kind}] = true
		}
	}
	return slices.DeleteFunc(all, func(p model.JobProblem) bool {
		return p.Reason == reasonHandled || p.Reason == model.ProblemUnknownKind && handled[key{p.Queue, p.Kind}]
	})
}

// identity is equal for the entries that describe one problem.
type identity struct{ reason, queue, kind, option string }

func identityOf(p *model.JobProblem) identity {
	id := identity{reason: p.Reason, queue: p.Queue, kind: p.Kind}
	if p.Reason == model.ProblemOptionIgnored {
		id.option = p.Detail
	}
	return id
}

// gather returns the problems of this process and of the chosen sources, one for each identity, the most urgent first.
func (m *Monitor) gather(chosen func(*Source) bool) (merged []model.JobProblem) {
	all := m.own()
	for i := range all {
		makePrintable(&all[i])
	}
	m.mu.Lock()
	sources := slices.Collect(maps.Keys(m.sources))
	m.mu.Unlock()
	for _, s := range sources {
		if chosen(s) {
			all = append(all, s.List()...)
		}
	}
	slices.SortFunc(all, func(a, b model.JobProblem) int {
		return cmp.Or(
			cmp.Compare(slices.Index(reasons, a.Reason), slices.Index(reasons, b.Reason)),
			cmp.Compare(a.Queue, b.Queue), cmp.Compare(a.Kind, b.Kind), cmp.Compare(identityOf(&a).option, identityOf(&b).option),
			cmp.Compare(b.Age, a.Age), cmp.Compare(a.Job, b.Job), cmp.Compare(a.Worker, b.Worker),
		)
	})
	for i := range all {
		if n := len(merged); n > 0 && identityOf(&merged[n-1]) == identityOf(&all[i]) {
			merge(&merged[n-1], &all[i])
		} else {
			merged = append(merged, all[i])
		}
	}
	return merged
}

// merge adds p to an older entry for the same problem.
func merge(to, p *model.JobProblem) {
	if p.Reason == model.ProblemUnknownKind || p.Reason == model.ProblemOutboxStalled { // all processes see the same jobs
		to.Count = max(to.Count, p.Count)
	} else {
		to.Count = min(to.Count+p.Count, maxCount)
	}
	if to.Worker != p.Worker && p.Reason != model.ProblemHandlerStuck { // a stuck handler is cured where it runs, so one place is named
		to.Worker = ""
	}
}

// Checked returns a copy of the report of another process, without what no Monitor would have written. Entries that name no Worker get
// from.
func Checked(report []model.JobProblem, from string) (checked []model.JobProblem) {
	for _, p := range report[:min(len(report), MaxReported)] {
		reason := slices.Index(reasons, p.Reason)
		if reason < 0 || p.Queue == "" {
			continue
		}
		p.Reason = reasons[reason]
		p.Worker = cmp.Or(p.Worker, from)
		p.Group = ""
		p.Count = min(max(p.Count, 0), maxCount)
		p.Age = min(max(p.Age, 0), model.MaxDelay)
		makePrintable(&p)
		checked = append(checked, p)
	}
	return checked
}

// makePrintable limits the texts of p, and replaces what could control a terminal. The results share no memory with the originals.
func makePrintable(p *model.JobProblem) {
	for _, text := range []*string{&p.Queue, &p.Kind, &p.Worker, &p.Job, &p.Detail} {
		printable := strings.Map(func(r rune) rune {
			if unicode.IsGraphic(r) {
				return r
			}
			return ' '
		}, strings.ToValidUTF8((*text)[:min(len(*text), maxNameBytes)], "?"))
		*text = strings.Clone(printable)
	}
}
