package server

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// Every client gets the declarations, but the message of a schedule is for those who may consume it. The others get
// Schedule.WithheldMessage. A client runs a schedule by publishing its copy of the message, and may declare that copy again. So the server
// puts the stored message back wherever it receives the withheld one.

// scheduleAccess decides which messages of schedules a client may see. It remembers answers, so it serves one call.
type scheduleAccess struct {
	session  *session
	topology *topology.Topology // nil: the client sees all of them
	consume  func(queue string) error
}

func (c *session) scheduleAccess(t *topology.Topology) scheduleAccess {
	if c.Authorize == nil {
		return scheduleAccess{}
	}
	return scheduleAccess{session: c, topology: t, consume: memoize(func(queue string) error { return c.mayUseIn(t, Consume, queue) })}
}

func (c *session) currentScheduleAccess(ctx context.Context) (scheduleAccess, error) {
	if c.Authorize == nil {
		return scheduleAccess{}, nil
	}
	t, err := c.backend.Topology(ctx)
	return c.scheduleAccess(t), err
}

// shows reports whether the client may consume from a queue that gets the message of s.
func (a scheduleAccess) shows(s *model.Schedule) bool {
	if a.topology == nil {
		return true
	}
	m := &s.Message
	if m.Exchange == "" {
		return a.consume(m.RoutingKey) == nil
	}
	targets, _ := a.topology.RouteMessage(m) // there are none after an error
	if len(targets) == 0 {
		return a.session.may(Access{Action: Consume, Exchange: m.Exchange}) == nil
	}
	return slices.ContainsFunc(targets, func(id model.QueueID) bool { return a.consume(a.topology.NameOf(id)) == nil })
}

// showsStored is shows for the stored schedule of that name. A node may not know that one yet, and then shows nothing.
func (a scheduleAccess) showsStored(name string) bool {
	if a.topology == nil {
		return true
	}
	have, exists := a.topology.Schedule(name)
	return exists && a.shows(&have.Schedule)
}

// withheld returns the names of the schedules whose message the client may not see, in order.
func (a scheduleAccess) withheld() (names []string) {
	if a.topology == nil {
		return nil
	}
	for s := range a.topology.Schedules {
		if !a.shows(&s.Schedule) {
			names = append(names, s.Name)
		}
	}
	return names
}

// versionWithout returns the version of a topology without the messages of some schedules. A client whose permissions have changed then
// fetches the topology again.
func versionWithout(version string, schedules []string) string {
	if len(schedules) == 0 {
		return version
	}
	var names []byte
	for _, name := range schedules {
		names = wire.AppendString(names, name)
	}
	return fmt.Sprintf("%s-%.16x", version, sha256.Sum256(names))
}

// withoutMessages returns t with the withheld message in the schedules of those sorted names.
func withoutMessages(t *topology.Topology, schedules []string) *topology.Topology {
	if len(schedules) == 0 {
		return t
	}
	return t.ViewSchedules(func(s *model.Schedule) {
		if _, withheld := slices.BinarySearch(schedules, s.Name); withheld {
			s.Message = s.WithheldMessage()
		}
	})
}

// withholdFields returns the differences from the stored schedule of that name, without those that quote a withheld message.
func (a scheduleAccess) withholdFields(name string, fields []engine.FieldDiff) []engine.FieldDiff {
	quotes := func(f engine.FieldDiff) bool { return strings.HasPrefix(f.Field, "Message") }
	if !slices.ContainsFunc(fields, quotes) || a.showsStored(name) {
		return fields
	}
	others := slices.DeleteFunc(slices.Clone(fields), quotes)
	return append(others, engine.FieldDiff{Field: "Message", Have: model.Withheld, Want: "another"})
}

// withholdInError applies withholdFields to the error of a call with the declarations ds.
func (a scheduleAccess) withholdInError(err error, ds []model.Declaration) error {
	differs, ok := errors.AsType[*engine.PreconditionError](err)
	if !ok || a.topology == nil {
		return err
	}
	for _, d := range ds {
		if s, ok := d.(model.Schedule); ok && differs.Object == s.Title() { // not wrapped, since the text of err has the fields
			return &engine.PreconditionError{Object: differs.Object, Fields: a.withholdFields(s.Name, differs.Fields), Twice: differs.Twice}
		}
	}
	return err
}

// withholdInChanges withholds the stored messages in the result of a Reconcile of the declarations sent.
func (a scheduleAccess) withholdInChanges(changes []model.Difference, sent []model.Declaration) {
	restored := map[string]bool{}
	for _, d := range sent {
		if s, ok := d.(model.Schedule); ok && s.HasWithheldMessage() {
			restored[s.Name] = true
		}
	}
	for i := range changes {
		change := &changes[i]
		s, ok := change.Declaration.(model.Schedule)
		if !ok {
			continue
		}
		change.Fields = a.withholdFields(s.Name, change.Fields)
		if restored[s.Name] || change.Kind == model.Removed && !a.shows(&s) {
			s.Message = s.WithheldMessage()
			change.Declaration = s
		}
	}
}

// mayCompare checks a Check, whose result would confirm a guess of a stored message. Whoever may declare the schedule learns that anyway.
func (a scheduleAccess) mayCompare(ds []model.Declaration) error {
	for _, d := range ds {
		s, ok := d.(model.Schedule)
		if !ok || s.HasWithheldMessage() || a.showsStored(s.Name) {
			continue
		}
		if _, exists := a.topology.Schedule(s.Name); !exists && a.shows(&s) {
			continue
		}
		if err := a.session.may(Access{Action: Configure, Schedule: s.Name}); err != nil {
			return errtext.Errorf("comparing the message of a schedule needs Consume on its queue, or Configure: %w", err)
		}
	}
	return nil
}

// storedMessage returns the message of a schedule if sent is exactly what stands for it. With another target or TTL, the message could
// reach a queue that the client reads.
func storedMessage(t *topology.Topology, schedule string, sent *model.Message) (model.Message, bool) {
	have, exists := t.Schedule(schedule)
	withheld := have.WithheldMessage()
	encode := func(m *model.Message) []byte { return model.AppendMessage(nil, m, model.MessageID{}, nil) }
	return have.Message, exists && bytes.Equal(encode(sent), encode(&withheld))
}

// restoreMessages returns a copy of ds, with the stored message in place of each withheld one.
func (c *session) restoreMessages(ctx context.Context, ds []model.Declaration) (_ []model.Declaration, err error) {
	ds = slices.Clone(ds)
	var t *topology.Topology
	for i, d := range ds {
		s, ok := d.(model.Schedule)
		if !ok || !s.HasWithheldMessage() {
			continue
		}
		if t == nil {
			t, err = c.backend.CurrentTopology(ctx) // an older message would undo an update
			if err != nil {
				return nil, err
			}
		}
		stored, ok := storedMessage(t, s.Name, &s.Message)
		if !ok {
			return nil, errtext.Errorf("%s: %w", s.Title(), model.WithheldError("Schedule.Message"))
		}
		s.Message = stored
		ds[i] = s
	}
	return ds, nil
}

// restoreRun replaces the withheld message that Broker.RunSchedule has published by the stored one.
func (c *session) restoreRun(m *model.Message) error {
	name, _ := m.Headers[model.WithheldHeader].(string)
	t, err := c.backend.Topology(c.calling) // RunSchedule has made this node catch up
	if err != nil {
		return err
	}
	sent := *m
	copyRunFields(&sent, new(model.Message))
	stored, ok := storedMessage(t, name, &sent)
	if !ok {
		return model.WithheldError("Message")
	}
	if err := c.may(Access{Action: Configure, Schedule: name}); err != nil {
		return err
	}
	copyRunFields(&stored, m)
	*m = stored
	return nil
}

// copyRunFields copies the fields that Broker.RunSchedule sets.
func copyRunFields(to, from *model.Message) {
	to.ID = from.ID
	to.Timestamp = from.Timestamp
	to.Mandatory = from.Mandatory
}
