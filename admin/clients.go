package admin

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/boursemq/bourse"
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
	Since     timeJSON             `json:"since"`
	Connected bool                 `json:"connected"`
	Published uint64               `json:"published"`
	Delivered uint64               `json:"delivered"`
	Pending   int                  `json:"pending"`
	Consumers []clientConsumerJSON `json:"consumers"`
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
	snap, err := s.history.current()
	if err != nil {
		return nil, err
	}
	searched := r.searched()
	window, part := windowOf(r, slices.DeleteFunc(slices.Clone(snap.stats.Clients), func(c bourse.ClientStats) bool {
		return !slices.ContainsFunc([]string{c.ID, c.Name, c.Program, c.Host, c.Address}, searched)
	}))
	list := make([]clientJSON, len(part))
	for i, c := range part {
		list[i] = clientJSON{
			clientNameToJSON(&c), c.Address, timeJSON(c.Since), c.Connected, c.Published, c.Delivered, c.Pending, []clientConsumerJSON{},
		}
		for _, consumer := range c.Consumers {
			list[i].Consumers = append(list[i].Consumers, clientConsumerJSON(consumer))
		}
	}
	return struct {
		windowJSON
		Now     timeJSON     `json:"now"`
		Clients []clientJSON `json:"clients"`
	}{window, timeJSON(s.clock.Now()), list}, r.wrong
}

func (s *server) disconnectClient(r *request) (any, error) {
	if err := r.checked(); err != nil {
		return nil, err
	}
	return nil, s.b.Disconnect(r.ctx, r.ref)
}

// clientsByConsumer returns the client that holds each consumer, by the consumer's ID. The broker's own consumers are not in it.
func (s *snapshot) clientsByConsumer() map[string]*clientNameJSON {
	holders := map[string]*clientNameJSON{}
	for i := range s.stats.Clients {
		c := &s.stats.Clients[i]
		name := new(clientNameToJSON(c))
		for _, consumer := range c.Consumers {
			holders[consumer.ID] = name
		}
	}
	return holders
}

const (
	// maxClientNames bounds the values of the label "client", since a deployment may make a token for each process.
	maxClientNames = 100
	otherClients   = "bourse.other"
)

var metricClientGauges = [...]struct{ name, help string }{
	{"sessions", "Sessions of the clients with this name, including those that are reconnecting."},
	{"sessions_reconnecting", "Sessions that have no connection, and whose lease has not ended yet."},
	{"consumers", "Consumers of the clients with this name."},
	{"messages_unacked", "Messages delivered to the clients with this name and not yet acknowledged."},
}

// clients writes gauges only: the counters of a client end with its session. all is oldest first, so a name keeps its series for as long
// as its oldest session lasts.
func (t *metricText) clients(all []bourse.ClientStats) {
	t.gauge("clients", "Sessions of processes that use this broker through package remote.", float64(len(all)))
	if len(all) == 0 {
		return
	}
	byName := map[string]*[len(metricClientGauges)]float64{}
	for _, c := range all {
		name := strings.ToValidUTF8(c.Name, "\uFFFD") // Prometheus refuses a whole scrape for one invalid label
		if byName[name] == nil && len(byName) >= maxClientNames {
			name = otherClients
		}
		row := cmp.Or(byName[name], new([len(metricClientGauges)]float64))
		byName[name] = row
		row[0] = row[0] + 1
		row[1] = row[1] + metricFlag(!c.Connected)
		row[2] = row[2] + float64(len(c.Consumers))
		for _, consumer := range c.Consumers {
			row[3] += float64(consumer.Unacked)
		}
	}
	names := slices.Sorted(maps.Keys(byName))
	for i, g := range metricClientGauges {
		t.family("client_"+g.name, "gauge", g.help)
		for _, name := range names {
			t.sample("", byName[name][i], metricLabel("client", name))
		}
	}
}
