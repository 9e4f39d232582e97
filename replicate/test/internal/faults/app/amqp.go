package app

import (
	"context"
	"fmt"
	"net"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

const (
	amqpUser      = "faults"
	amqpHeartbeat = 4 * time.Second
	amqpWindow    = 4 // unconfirmed publishes
)

// amqpClient is one connection of RabbitMQ's Go client. After each failure it goes on to the next server. One goroutine uses it.
type amqpClient struct {
	app     *app
	next    int
	socket  net.Conn
	opened  time.Time
	channel *amqp091.Channel // nil if it is not connected
	unwatch func() bool
}

func (a *app) startAMQP(ctx context.Context, slot int) {
	publisher := &amqpClient{app: a, next: slot}
	a.paced(ctx, func(call int) { publisher.publish(ctx, call) })
	consumer := &amqpClient{app: a, next: slot + 1}
	a.running.Go(func() {
		for consumer.connect(ctx) {
			consumer.disconnect(consumer.consume())
			sleep(ctx, retryPause)
		}
	})
}

// connect returns false if ctx ends before there is a connection. The connection ends with ctx.
func (c *amqpClient) connect(ctx context.Context) bool {
	for c.channel == nil && ctx.Err() == nil {
		server := c.app.Plan.Servers[c.next%len(c.app.Plan.Servers)]
		c.next++
		if c.open(ctx, server) != nil {
			sleep(ctx, retryPause)
		}
	}
	return ctx.Err() == nil
}

func (c *amqpClient) open(ctx context.Context, server string) error {
	dialing, cancel := context.WithTimeout(ctx, amqpHeartbeat)
	defer cancel()
	socket, err := c.app.connect(dialing, fmt.Sprint(server, ":", amqpPort))
	if err != nil {
		return err
	}
	// Closing the socket is the one way to end the client's calls: its Close waits for an answer.
	c.socket = socket
	c.opened = time.Now()
	c.unwatch = context.AfterFunc(ctx, func() { _ = socket.Close() })
	timeout := time.AfterFunc(amqpHeartbeat, func() { _ = socket.Close() })
	defer timeout.Stop()
	login := []amqp091.Authentication{&amqp091.PlainAuth{Username: amqpUser, Password: Secret}}
	config := amqp091.Config{SASL: login, Vhost: "/", Heartbeat: amqpHeartbeat, Locale: "en_US"}
	conn, err := amqp091.Open(boundedWriter{socket}, config)
	if err == nil {
		c.channel, err = conn.Channel()
	}
	if err == nil {
		err = c.channel.Confirm(false)
	}
	if err != nil {
		c.close()
	}
	return err
}

// boundedWriter closes its socket when a write blocks for too long. The client holds a lock during a write, so it cannot end a connection
// by itself whose heartbeats have stopped while the socket's buffer is full. That happens when the server's IP address is gone.
type boundedWriter struct{ net.Conn }

func (w boundedWriter) Write(b []byte) (int, error) {
	timeout := time.AfterFunc(3*amqpHeartbeat, func() { _ = w.Close() })
	defer timeout.Stop()
	return w.Conn.Write(b)
}

func (c *amqpClient) close() {
	c.unwatch()
	_ = c.socket.Close() // it may be closed already
	c.channel = nil
}

func (c *amqpClient) disconnect(why error) {
	c.close()
	age := int(time.Since(c.opened).Milliseconds())
	c.app.emit(history.Event{Kind: history.Disconnected, To: peerOf(c.socket).Addr(), Count: age, Text: errorText(why)})
}

// publish sends a window of messages, and waits for their confirms. A nack says nothing about whether a message is stored.
func (c *amqpClient) publish(ctx context.Context, call int) {
	began := time.Now()
	if !c.connect(ctx) {
		return
	}
	var confirms []*amqp091.DeferredConfirmation
	var events []history.Event
	for number := call * amqpWindow; len(confirms) < amqpWindow; number++ {
		e := history.Event{Queue: []string{amqpWork, amqpKept}[number%2], Name: fmt.Sprint(c.app.Process, ".amqp.", number)}
		if c.app.Plan.NoAMQPBacklog {
			e.Queue = amqpWork
		}
		c.app.emitAs(history.Tried, e)
		confirm, err := c.channel.PublishWithDeferredConfirm("", e.Queue, false, false, amqp091.Publishing{
			MessageId: e.Name, DeliveryMode: amqp091.Persistent, Body: bodyOf(e.Name), Headers: amqp091.Table{"name": []any{e.Name, nil}},
		})
		if err != nil {
			c.disconnect(err)
			return
		}
		confirms = append(confirms, confirm)
		events = append(events, e)
	}
	confirmed := 0
	for i, confirm := range confirms {
		if confirm.Wait() {
			confirmed++
			c.app.emitAs(history.Confirmed, events[i])
		}
	}
	if confirmed == amqpWindow {
		c.app.emit(history.Event{Kind: history.Served, Name: amqpWork, At: began})
	}
}

// consume checks and acks deliveries until the channel ends.
func (c *amqpClient) consume() error {
	closed := c.channel.NotifyClose(make(chan *amqp091.Error, 1))
	if err := c.channel.Qos(16, 0, false); err != nil {
		return err
	}
	deliveries, err := c.channel.Consume(amqpWork, "", false, false, false, false, nil)
	if err != nil {
		return err
	}
	for d := range deliveries {
		e := history.Event{Queue: amqpWork, Name: c.app.nameOf(amqpWork, d.Body)}
		if d.MessageId != e.Name || fmt.Sprint(d.Headers["name"]) != fmt.Sprint([]any{e.Name, nil}) {
			c.app.wrongf("I2 %s has the ID %q and the headers %v", e.Name, d.MessageId, d.Headers)
		}
		c.app.emitAs(history.Got, e)
		c.app.emitAs(history.Acks, e)
		_ = d.Ack(false) // after an error the deliveries end
	}
	select {
	case why := <-closed:
		return fmt.Errorf("%w: %s", amqp091.ErrClosed, fmt.Sprint(why))
	default:
		return amqp091.ErrClosed
	}
}
