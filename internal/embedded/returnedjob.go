package embedded

import (
	"bytes"
	"context"
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/consumer"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/model"
)

// returnedJob is the dead letter of a durable job that its consumer publishes again with AckAndPublish. In the queue where it last died it
// keeps its journal, as in a replay. Anywhere else, or with other arguments, it is another job, which must not skip its steps.
type returnedJob struct {
	index   int            // among the messages of the transaction
	queue   string         // where it last died
	carried model.Carried  // its journal and its attempts
	headers map[string]any // of the dead letter
}

// asSameJob returns m with the headers that identify the dead letter, if it has room for them.
func (j *returnedJob) asSameJob(m model.Message) *model.Message {
	same := m
	same.Headers = identity.Keep(m.Headers, j.headers)
	if same.ValidateHeaders("") != nil {
		return &m
	}
	return &same
}

// findReturnedJob returns nil unless one of ms is the acked dead letter with its ID, its kind and its body, and that has a record or is a
// step. Other headers may differ, since tracing replaces some with each publish.
func findReturnedJob(ctx context.Context, c *consumer.Consumer, ack *backend.AtomicAck, ms []model.Message) (*returnedJob, error) {
	from := c.Info().Queue
	hasID := func(m model.Message) bool { return m.ID == ack.MessageID }
	if len(ack.DiedIn) == 0 || ack.DiedIn[0] == from.DeclaredName() || !slices.ContainsFunc(ms, hasID) {
		return nil, nil
	}
	letter, found, err := c.StoredMessage(ctx, ack.Ticket)
	plain := letter.Journal == "" && !letter.HasRecord && !identity.IsStep(&letter.Message)
	if _, suspended := letter.Journal.Pending(); !found || plain || suspended || len(letter.Deaths) == 0 {
		return nil, err
	}
	index := slices.IndexFunc(ms, func(m model.Message) bool {
		return m.ID == letter.Message.ID && m.Kind() == letter.Message.Kind() && bytes.Equal(m.Body, letter.Message.Body)
	})
	if index < 0 {
		return nil, nil
	}
	carried, err := c.Carried(ctx, ack.Ticket, &letter)
	carried.Progress = ""
	return &returnedJob{index: index, queue: letter.Deaths[0].Queue, carried: carried, headers: letter.Message.Headers}, err
}

// splitTargets returns the queue among the targets of the message with an index that gets the journal, if any, and the others.
// j may be nil.
func (b *Broker) splitTargets(j *returnedJob, index int, targets []model.QueueID) (home, others []model.QueueID) {
	if j == nil || j.index != index {
		return nil, targets
	}
	t := b.Routes.Load()
	for _, id := range targets {
		if def, _ := t.QueueByID(id); def.DeclaredName() == j.queue {
			home = append(home, id)
		} else {
			others = append(others, id)
		}
	}
	return home, others
}
