package features

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/boursemq/bourse"
)

// client has the calls that a row makes in several interfaces. Those that an interface lacks panic, since its embedded client is nil.
type client interface {
	enqueue(m bourse.Message)
	publish(e edit, over func() bool) (confirmed int)
	consume(ctx context.Context, reject bool, over func() bool) (settled int)
	get()
	declare(queue string)
	browse(over func() bool) (read int)
	search(id string)
	replay(queue string) (moved int)
	runSchedule(name string)
	status(id string)
	job(queue, id string)
	abort(queue, id string)
	reschedule(queue, id string, at time.Time)
}

func newClient(c *cell) client {
	switch c.column {
	case overHTTP:
		return httpClient{c: c}
	case overAMQP:
		_, ch := c.dialAMQP()
		check(ch.Confirm(false))
		return amqpClient{c: c, ch: ch}
	default:
		return goClient{c}
	}
}

const prefetch = 1000

type goClient struct{ c *cell }

func (g goClient) enqueue(m bourse.Message) { check(g.c.Publish(g.c.ctx, m)) }
func (g goClient) get()                     { check(must(g.c.Get(g.c.ctx, g.c.q)).Ack()) }
func (g goClient) declare(queue string)     { check(g.c.Declare(g.c.ctx, bourse.Queue{Name: queue})) }
func (g goClient) runSchedule(name string)  { must(g.c.RunSchedule(g.c.ctx, name)) }
func (g goClient) status(id string)         { must(g.c.Status(g.c.ctx, g.c.q, id)) }
func (g goClient) job(queue, id string)     { must(g.c.Job(g.c.ctx, queue, id)) }
func (g goClient) abort(queue, id string)   { check(g.c.Abort(g.c.ctx, queue, id)) }

func (g goClient) reschedule(queue, id string, at time.Time) {
	check(g.c.Reschedule(g.c.ctx, queue, id, at))
}

func (g goClient) replay(queue string) int {
	return must(g.c.Replay(g.c.ctx, queue, bourse.ReplayOptions{})).Moved
}

func (g goClient) publish(e edit, over func() bool) (n int) {
	g.c.batches(g.c.n, e, func(ms []bourse.Message) bool {
		check(g.c.PublishBatch(g.c.ctx, ms))
		n += len(ms)
		return !over()
	})
	return n
}

func (g goClient) consume(ctx context.Context, reject bool, over func() bool) int {
	if reject {
		return g.c.settle(ctx, over, func(d *bourse.Delivery) error { return d.Reject("no") })
	}
	return g.c.settle(ctx, over, (*bourse.Delivery).Ack)
}

// settle calls f for each message of the backlog.
func (c *cell) settle(ctx context.Context, over func() bool, f func(*bourse.Delivery) error) int {
	s := must(c.Subscribe(ctx, c.q, bourse.SubscribeOptions{Prefetch: prefetch}))
	defer s.Close()
	return repeat(1, c.n, over, func(int) { check(f(must(s.Next(ctx)))) })
}

func (g goClient) browse(over func() bool) (n int) {
	for _, err := range g.c.Browse(g.c.ctx, g.c.q, bourse.BrowseOptions{}) {
		check(err)
		n++
		if over() {
			break
		}
	}
	return n
}

func (g goClient) search(text string) {
	query := bourse.JobQuery{Queues: []string{g.c.q}, Error: text}
	for more := true; more; more = query.After != "" {
		query.After = must(g.c.Jobs(g.c.ctx, query)).Next
	}
}

type httpClient struct {
	client
	c *cell
}

// answer has the fields of all responses that a row reads.
type answer struct {
	Done     int
	Messages []struct{}
	Next     string
}

func (h httpClient) do(method, path string, body any) (a answer) {
	var content []byte
	if body != nil {
		content = must(json.Marshal(body))
	}
	request := must(http.NewRequestWithContext(h.c.ctx, method, h.c.site.http.URL+path, bytes.NewReader(content)))
	response, err := h.c.site.http.Client().Do(request)
	check(err)
	defer response.Body.Close()
	content = must(io.ReadAll(response.Body))
	if response.StatusCode >= http.StatusMultipleChoices {
		check(fmt.Errorf("%s %s: %s: %s", method, path, response.Status, content))
	}
	if len(content) > 0 {
		check(json.Unmarshal(content, &a))
	}
	return a
}

func (h httpClient) enqueue(m bourse.Message) {
	h.do("POST", "/publish", struct {
		Exchange string         `json:"exchange,omitzero"`
		Key      string         `json:"routing_key"`
		ID       string         `json:"message_id,omitzero"`
		Group    string         `json:"group_id,omitzero"`
		Priority uint8          `json:"priority,omitzero"`
		Delay    int64          `json:"delay_ms,omitzero"`
		Headers  map[string]any `json:"headers,omitzero"`
		Body     string         `json:"body"`
	}{m.Exchange, m.RoutingKey, m.ID, m.GroupID, m.Priority, m.Delay.Milliseconds(), m.Headers, string(m.Body)})
}

func (h httpClient) publish(e edit, over func() bool) int {
	return repeat(callers, h.c.n, over, func(i int) { h.enqueue(h.c.message(i, e)) })
}

func (h httpClient) declare(queue string) { h.do("PUT", "/queues/"+queue, nil) }
func (h httpClient) replay(queue string) int {
	return h.do("POST", "/queues/"+queue+"/replay", nil).Done
}
func (h httpClient) runSchedule(name string) { h.do("POST", "/schedules/"+name+"/run", nil) }
func (h httpClient) status(id string)        { h.do("GET", "/queues/"+h.c.q+"/jobs/"+id, nil) }
func (h httpClient) job(queue, id string)    { h.do("GET", "/job-records/"+id+"?queue="+queue, nil) }
func (h httpClient) abort(queue, id string)  { h.do("POST", "/queues/"+queue+"/jobs/"+id+"/abort", nil) }

func (h httpClient) reschedule(queue, id string, at time.Time) {
	h.do("POST", "/queues/"+queue+"/jobs/"+id+"/reschedule", map[string]time.Time{"deliver_at": at})
}

// pages follows the cursor of a list, and returns the number of messages.
func (h httpClient) pages(path string, over func() bool) int {
	page := h.do("GET", path, nil)
	n := len(page.Messages)
	for page.Next != "" && !over() {
		page = h.do("GET", path+"&after="+page.Next, nil)
		n += len(page.Messages)
	}
	return n
}

func (h httpClient) browse(over func() bool) int {
	return h.pages("/queues/"+h.c.q+"/messages?limit=1000", over)
}
func (h httpClient) search(text string) { h.pages("/job-records?queue="+h.c.q+"&error="+text, never) }

type amqpClient struct {
	client
	c  *cell
	ch *amqp091.Channel
}

func (c *cell) dialAMQP() (*amqp091.Connection, *amqp091.Channel) {
	conn := must(amqp091.Dial(c.site.amqpURL))
	c.cleanup(func() { _ = conn.Close() }) // the row may have closed it
	return conn, must(conn.Channel())
}

func (a amqpClient) send(m bourse.Message) *amqp091.DeferredConfirmation {
	p := amqp091.Publishing{DeliveryMode: amqp091.Persistent, MessageId: m.ID, Priority: m.Priority, Headers: m.Headers, Body: m.Body}
	if m.GroupID != "" {
		p.Headers = amqp091.Table{bourse.GroupHeader: m.GroupID}
		maps.Copy(p.Headers, m.Headers)
	}
	return must(a.ch.PublishWithDeferredConfirmWithContext(a.c.ctx, m.Exchange, m.RoutingKey, false, false, p))
}

func (a amqpClient) await(confirm *amqp091.DeferredConfirmation) {
	if !must(confirm.WaitContext(a.c.ctx)) {
		check(errors.New("the server has nacked a publish"))
	}
}

func (a amqpClient) enqueue(m bourse.Message) { a.await(a.send(m)) }
func (a amqpClient) declare(queue string) {
	must(a.ch.QueueDeclare(queue, true, false, false, false, nil))
}

func (a amqpClient) publish(e edit, over func() bool) (n int) {
	a.c.batches(a.c.n, e, func(ms []bourse.Message) bool {
		confirms := make([]*amqp091.DeferredConfirmation, len(ms))
		for i, m := range ms {
			confirms[i] = a.send(m)
		}
		for _, confirm := range confirms {
			a.await(confirm)
		}
		n += len(ms)
		return !over()
	})
	return n
}

func (a amqpClient) consume(ctx context.Context, reject bool, over func() bool) int {
	check(a.ch.Qos(prefetch, 0, false))
	deliveries := must(a.ch.ConsumeWithContext(ctx, a.c.q, "", false, false, false, false, nil))
	return repeat(1, a.c.n, over, func(int) {
		d := <-deliveries // if the channel has closed, d cannot be settled
		if reject {
			check(d.Reject(false))
		} else {
			check(d.Ack(false))
		}
	})
}

func (a amqpClient) get() {
	d, _, err := a.ch.Get(a.c.q, false)
	check(err)
	check(d.Ack(false))
}
