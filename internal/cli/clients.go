package cli

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/boursemq/bourse/remote"
)

type clientRow struct {
	ID, Name, Address, Program, Host string
	PID                              int
	Since                            time.Time
	Connected                        bool
	Published, Delivered             uint64
	TokenExpires                     time.Time `json:"token_expires"`
	PreviousSecret                   bool      `json:"previous_secret"`
	Consumers                        []struct {
		ID, Queue         string
		Prefetch, Unacked int
	}
}

// tokenCells returns the secret and the expiry of the client's token.
func (v *clientRow) tokenCells() []any {
	cells := []any{"-", "-"}
	if v.PreviousSecret {
		cells[0] = "previous"
	}
	if !v.TokenExpires.IsZero() {
		cells[1] = v.TokenExpires.Format(time.RFC3339)
	}
	return cells
}

// clients returns all clients, oldest first, and the time of the broker.
func (api *apiClient) clients() (all []withJSON[clientRow], now time.Time, err error) {
	for {
		var page struct {
			Total   int
			Now     time.Time
			Clients []withJSON[clientRow]
		}
		query := url.Values{"offset": {strconv.Itoa(len(all))}, "limit": {"10000"}}
		if err := api.getKnown("/clients", query, "clients", &page); err != nil {
			return nil, now, err
		}
		all = append(all, page.Clients...)
		if len(page.Clients) == 0 || len(all) >= page.Total {
			return all, page.Now, nil
		}
	}
}

var clientsCommand = Command{
	Name: "clients",
	Args: "DIR",
	Does: "lists the processes that use the broker, with their consumers",
	More: `A client is a process that uses the broker through package remote. In a cluster these are the clients of one node. The
name is from the client's token; program, host and pid are what the client says about itself, and are not verified.
Unless it uses the HTTP API, this command is in the list too. With -json each client is one line.
If a token expires or is from the previous secret, the columns secret and expires say so.
AMQP connections are not listed here, but in the web UI.
`,
	target: targetAPI,
	run:    listClients,
}

var errMayNotListClients = fmt.Errorf("%w: the token may not list the clients; it needs the permission remote.Administer",
	remote.ErrDenied)

func listClients(c *call) error {
	if err := c.target(0, 0); err != nil {
		return err
	}
	return c.reading(func(api *apiClient) error {
		all, now, err := api.clients()
		switch {
		case err != nil:
			return err
		case len(all) == 0 && c.dials(): // this command is a client itself
			return errMayNotListClients
		case c.json:
			for _, one := range all {
				err = firstError(err, c.printJSON(one))
			}
			return err
		case len(all) == 0:
			return c.printLine("no clients")
		}
		return c.printClients(all, now)
	})
}

func (c *call) printClients(all []withJSON[clientRow], now time.Time) error {
	cell := func(text string) string {
		if text == "" {
			return "-"
		}
		return quoteName(text)
	}
	heads := []any{"id", "name", "address", "program", "host", "pid", "state", "age", "published", "delivered", "consumers"}
	withTokens := slices.ContainsFunc(all, func(row withJSON[clientRow]) bool {
		return row.v.PreviousSecret || !row.v.TokenExpires.IsZero()
	})
	if withTokens {
		heads = append(heads, "secret", "expires")
	}
	t := newTable(c.out, heads...)
	consumers := 0
	for _, row := range all {
		v, state := row.v, "connected"
		consumers += len(v.Consumers)
		if !v.Connected {
			state = "reconnecting"
		}
		cells := []any{v.ID, cell(v.Name), cell(v.Address), cell(shortened(v.Program, 40)), cell(shortened(v.Host, 64)), v.PID, state,
			formatAge(float64(now.Sub(v.Since).Milliseconds())), v.Published, v.Delivered, len(v.Consumers)}
		if withTokens {
			cells = append(cells, v.tokenCells()...)
		}
		t.row(cells...)
	}
	if err := t.flush(); err != nil || consumers == 0 {
		return err
	}
	err := c.printLine("")
	t = newTable(c.out, "client", "consumer", "queue", "prefetch", "unacked")
	for _, row := range all {
		for _, consumer := range row.v.Consumers {
			t.row(row.v.ID, consumer.ID, quoteName(consumer.Queue), consumer.Prefetch, consumer.Unacked)
		}
	}
	return firstError(err, t.flush())
}

// clientID matches valid IDs. It excludes characters that would change the path of a request.
var clientID = regexp.MustCompile(`^[\w-]+$`)

var disconnectCommand = Command{
	Name: "disconnect",
	Args: "DIR ID",
	Does: "ends the session of a client, and requeues its unacked messages",
	More: `ID is from bourse clients. The client's handlers are cancelled, and its unacked messages are requeued without
counting a failure. The client then reconnects by itself, with a new ID.
`,
	target: targetAPI,
	run:    disconnect,
}

func disconnect(c *call) error {
	if err := c.target(1, 1); err != nil {
		return err
	}
	id := c.args[0]
	none := fmt.Errorf("there is no client with the ID %q; bourse clients lists them", id)
	if !clientID.MatchString(id) {
		return none
	}
	return c.reading(func(api *apiClient) error { // a closed directory has no clients, so it need not be writable
		err := api.call(http.MethodDelete, "/clients/"+id, nil, nil, nil)
		if refused, ok := errors.AsType[*apiError](err); ok && refused.Type == "not_found" {
			return none
		} else if err != nil {
			return err
		}
		return c.report(map[string]any{"id": id, "disconnected": true}, "client %s is disconnected", id)
	})
}
