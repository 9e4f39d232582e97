package flowgraph

import (
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A step can have a journal while it is not in its queue. The graph has the signals of the steps whose messages it holds or keeps, and
// sends them along with the release. The queue of a saved job keeps its whole journal. Both are in State.journals, and count against the
// memory limit like the journals of a queue.

// savedID returns the key of the journal of a saved job. No flow has the number 0.
func savedID(number uint64) stepID { return stepID{key: model.StepKey(number)} }

func (s *State) journal(id stepID) model.Journal {
	t, _ := btree.Get(s.journals, stepText{stepID: id})
	return model.Journal(t.text)
}

func (s *State) setJournal(id stepID, j model.Journal) {
	if j == "" {
		return
	}
	if s.journals == nil {
		s.journals = newStepTexts()
	}
	s.extended = true
	btree.ReplaceOrInsert(s.journals, stepText{id, string(j)})
}

// takeJournal removes a journal, and returns it, or "".
func (s *State) takeJournal(id stepID) model.Journal {
	if btree.Len(s.journals) == 0 {
		return ""
	}
	t, _ := btree.Delete(s.journals, stepText{stepID: id})
	return model.Journal(t.text)
}

// onlySignals reports whether j is what the graph can have for a step.
func onlySignals(j model.Journal) bool { return j.Valid() && !j.IsEmpty() && !j.Started() }

// SavedJournal returns the journal of a saved job, which may be "", and its SavedJob.ReadyAt. s may be nil.
func (s *State) SavedJournal(number uint64) (j model.Journal, readyAt model.Instant, ok bool) {
	if s == nil {
		return "", 0, false
	}
	job, ok := btree.Get(s.saved, SavedJob{Number: number})
	return s.journal(savedID(number)), job.ReadyAt, ok
}

// SetSavedJournal replaces the journal of a job that is saved. Unless the job is still suspended, a suspension ends.
func (s *State) SetSavedJournal(number uint64, j model.Journal) {
	_, was := s.journal(savedID(number)).Pending()
	if _, is := j.Pending(); was && !is {
		job, _ := btree.Get(s.saved, SavedJob{Number: number})
		job.ReadyAt = 0
		btree.ReplaceOrInsert(s.saved, job)
	}
	s.setJournal(savedID(number), j)
}

// SavedSize returns the size of the message of a saved job.
func (s *State) SavedSize(number uint64) int {
	job, _ := btree.Get(s.saved, SavedJob{Number: number})
	return int(job.Size)
}

// ChangeSavedValues is model.Journal.ChangeValues for the journal and the progress of a saved job.
func (s *State) ChangeSavedValues(number uint64, change func(string) string) {
	job, _ := btree.Get(s.saved, SavedJob{Number: number})
	job.Progress = change(job.Progress)
	btree.ReplaceOrInsert(s.saved, job)
	s.setJournal(savedID(number), s.journal(savedID(number)).ChangeValues(change))
}

// MessageSize returns the size of the message of a step at PlaceHeld.
func (g *Graph) MessageSize(flow, name string) int {
	step := heldStep{stepID: g.idOf(flow, name)}
	held, _ := btree.Get(g.held, step)
	kept, _ := btree.Get(g.kept, step)
	return int(max(held.Size, kept.Size))
}

// Place returns where the job of a step is. g may be nil.
func (g *Graph) Place(id, name string, now model.Instant) model.StepPlace {
	if g == nil {
		return model.StepPlace{}
	}
	f, ok := g.find(model.KeyOf([]byte(id)))
	if !ok || f.over(now) {
		return model.StepPlace{}
	}
	s, ok := g.step(&f, model.StepKeyOf(name))
	if !ok || s.name() != name {
		return model.StepPlace{}
	}
	kind, number := g.placeOf(&f, &s)
	return model.StepPlace{Kind: kind, Queue: s.queue, Run: f.run, Number: number, Resumes: f.resumes}
}

func (g *Graph) placeOf(f *flow, s *step) (_ model.PlaceKind, number uint64) {
	switch {
	case s.state == model.StepDone, s.marks.has(skipped), s.marks.outcome() == model.StepRunFinished:
		return model.PlaceEnded, 0
	case s.state == model.StepReleased:
		return model.PlaceReleased, 0
	case g.hasMessage(s.stepID):
		return model.PlaceHeld, 0
	}
	for _, c := range g.copiesOf(s.stepID) {
		if c.kind == copyRunning || c.kind == copyCancelling {
			return model.PlaceReleased, c.number
		}
		if c.kind == copySaved {
			return model.PlaceSaved, c.number
		}
	}
	switch {
	case s.state == model.StepCancelled, s.state == model.StepSkipped:
		return model.PlaceEnded, 0
	case s.state == model.StepReplayed, f.resuming:
		return model.PlaceReturning, 0
	}
	return model.PlaceDead, 0
}

// hasMessage reports whether g holds or keeps the message of a step.
func (g *Graph) hasMessage(id stepID) bool {
	h, _ := btree.Get(g.held, heldStep{stepID: id})
	return h.exists() || btree.Has(g.kept, heldStep{stepID: id})
}

func (g *Graph) idOf(flow, name string) stepID {
	f, _ := g.find(model.KeyOf([]byte(flow)))
	return stepID{f.number, model.StepKeyOf(name)}
}

// Signals returns the signals of a step at PlaceHeld, or "".
func (g *Graph) Signals(flow, name string) model.Journal { return g.home.journal(g.idOf(flow, name)) }

// SetSignals replaces the signals of a step at PlaceHeld.
func (g *Graph) SetSignals(flow, name string, j model.Journal) {
	g.home.setJournal(g.idOf(flow, name), j)
}

// HasJournals reports whether a step that is not in its queue has a journal. s may be nil.
func (s *State) HasJournals() bool { return s != nil && btree.Len(s.journals) > 0 }

// ViewJournals is View for the journals, which have a section of their own: count, then flow, key and journal of each.
func (s *State) ViewJournals() func(buf *[]byte, room func() bool) {
	all := btree.Clone(s.journals)
	return func(buf *[]byte, room func() bool) {
		writeTree(&writer{buf: buf, room: room}, all, func(b []byte, t stepText) []byte { return wire.AppendString(t.appendTo(b), t.text) })
	}
}

// DecodeJournals reads what ViewJournals wrote. It follows Decode.
func (s *State) DecodeJournals(r *wire.Reader) {
	s.journals = newStepTexts()
	readTree(r, s.journals, func(a, b stepText) bool { return a.before(b.stepID) }, func() (stepText, bool) {
		t := stepText{decodeStepID(r), r.String()}
		return t, s.validJournal(t)
	})
}

// validJournal reports whether t is a valid journal of a job that s has.
func (s *State) validJournal(t stepText) bool {
	j := model.Journal(t.text)
	if t.flow == 0 {
		return j.Valid() && s.IsSaved(uint64(t.key))
	}
	return onlySignals(j) && s.graph != nil && s.graph.hasMessage(t.stepID)
}

func (s *State) dropSignals(j model.Journal) {
	if j != "" {
		s.Results.DropSignals(j)
	}
}

// signals returns those of an EventRelease, and "" for other events.
func (n *Event) signals() model.Journal {
	if n.Kind != EventRelease {
		return ""
	}
	return model.Journal(n.Text)
}

// WithSignals returns p after model.Journal.ChangeValues for the signals of its steps.
func (p EventBatch) WithSignals(change func(string) string) EventBatch {
	shared := true // with the outbox
	for i := range p.events {
		j := p.events[i].signals().ChangeValues(change)
		if j == p.events[i].signals() {
			continue
		}
		if shared {
			p.events = slices.Clone(p.events)
			shared = false
		}
		if j.IsEmpty() {
			j = ""
		}
		p.events[i].Text = string(j)
	}
	return p
}
