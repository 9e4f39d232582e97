package admin

import (
	"slices"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/admin/internal/apijson"
)

// clientNameJSON is what identifies a client to an operator.
type clientNameJSON struct {
	ID      string `json:"id"`
	Name    string `json:"name"`
	Program string `json:"program"`
	Host    string `json:"host"`
	PID     int32  `json:"pid"`
}

type clientJSON struct {
	clientNameJSON
	Address   string               `json:"address"`
	Since     apijson.Time         `json:"since"`
	Connected bool                 `json:"connected"`
	Published uint64               `json:"published"`
	Delivered uint64               `json:"delivered"`
	Pending   int                  `json:"pending"`
	Consumers []clientConsumerJSON `json:"consumers"`

	TokenExpires   apijson.Time `json:"token_expires,omitzero"`
	PreviousSecret bool         `json:"previous_secret"`
	AwaitedQueues  []string     `json:"awaited_queues,omitempty"`
}

type clientConsumerJSON struct {
	ID       string `json:"id"`
	Queue    string `json:"queue"`
	Prefetch int    `json:"prefetch"`
	Unacked  int    `json:"unacked"`
}

func clientNameToJSON(c *bourse.ClientStats) clientNameJSON {
	return clientNameJSON{c.ID, c.Name, c.Program, c.Host, int32(c.PID)}
}

func (s *server) listClients(r *request) (any, error) {
	snap, err := s.history.current(r.read)
	if err != nil {
		return nil, err
	}
	searched := r.searchFilter()
	window, part := windowOf(r, slices.DeleteFunc(slices.Clone(snap.stats.Clients), func(c bourse.ClientStats) bool {
		return !viewOf(r.Request).sees(c.Name) || !slices.ContainsFunc([]string{c.ID, c.Name, c.Program, c.Host, c.Address}, searched)
	}))
	list := make([]clientJSON, len(part))
	for i, c := range part {
		list[i] = clientJSON{
			clientNameToJSON(&c), c.Address, apijson.Time(c.Since), c.Connected, c.Published, c.Delivered, c.Pending,
			[]clientConsumerJSON{}, apijson.Time(c.TokenExpires), c.PreviousSecret, c.AwaitedQueues,
		}
		for _, consumer := range c.Consumers {
			list[i].Consumers = append(list[i].Consumers, clientConsumerJSON(consumer))
		}
	}
	return struct {
		windowJSON
		Now     apijson.Time `json:"now"`
		Clients []clientJSON `json:"clients"`
	}{window, apijson.Time(s.clock.Now()), list}, r.paramErr
}

func (s *server) disconnectClient(r *request) (any, error) {
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	view := viewOf(r.Request)
	visible := func(c bourse.ClientStats) bool { return c.ID == r.ref && view.sees(c.Name) }
	if view.User != "" && !slices.ContainsFunc(r.read.Stats().Clients, visible) {
		return nil, apierror.New("not_found", "there is no client %.255q", r.ref)
	}
	return nil, s.b.Disconnect(r.ctx, r.ref)
}

// clientsByConsumer returns the client that holds each consumer, by the consumer's ID. The broker's own consumers are not in it, nor are
// those of the clients that the view hides.
func (s *snapshot) clientsByConsumer(view View) map[string]*clientNameJSON {
	holders := map[string]*clientNameJSON{}
	for i := range s.stats.Clients {
		c := &s.stats.Clients[i]
		if !view.sees(c.Name) {
			continue
		}
		name := new(clientNameToJSON(c))
		for _, consumer := range c.Consumers {
			holders[consumer.ID] = name
		}
	}
	return holders
}
