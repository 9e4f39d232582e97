package deploymenttest

// This file has the client of all tests. It runs a line of operations on a channel, and describes what the server has answered.

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/testenv"
)

type client struct {
	t          *testing.T
	socket     net.Conn
	in         *bufio.Reader
	confirming bool
	tag        uint64 // of the last delivery
	replyTo    string // likewise
	priority   []byte // likewise
}

// closed is the channel.close or connection.close that has ended a line.
type closed struct{ frame.Method }

func (c closed) Error() string { return fmt.Sprintf("%d %s", c.Code, c.Text) }

// dial logs in as USER or USER:PASSWORD, and opens channel 1. The default password is USER-password.
func dial(t *testing.T, address, login, vhost string) (*client, error) {
	socket, err := net.Dial("tcp", address)
	require.NoError(t, err)
	user, password, given := strings.Cut(login, ":")
	if !given {
		password = user + "-password"
	}
	return logIn(t, socket, "PLAIN", "\x00"+user+"\x00"+password, vhost)
}

func logIn(t *testing.T, socket net.Conn, mechanism, secret, vhost string) (*client, error) {
	t.Cleanup(func() { socket.Close() })
	socket.SetDeadline(time.Now().Add(testenv.Limit))
	c := &client{t: t, socket: socket, in: bufio.NewReader(socket)}
	c.write([]byte(frame.Protocol))
	c.next()
	can := frame.Table{}.With("authentication_failure_close", frame.Bool(true))
	_, err := c.call(frame.Method{
		ID: frame.ConnectionStartOk, Mechanism: mechanism, Locale: "en_US", Secret: []byte(secret),
		Table: frame.Table{}.With("capabilities", frame.Nested(can)),
	})
	if err == nil {
		c.send(frame.Method{ID: frame.ConnectionTuneOk, ChannelMax: 10, FrameMax: 1 << 16})
		_, err = c.call(frame.Method{ID: frame.ConnectionOpen, VHost: vhost})
	}
	if err == nil {
		_, err = c.call(frame.Method{ID: frame.ChannelOpen})
	}
	return c, err
}

func (c *client) write(b []byte) {
	_, err := c.socket.Write(b)
	require.NoError(c.t, err)
}

func (c *client) send(m frame.Method) {
	if m.ID>>16 == frame.ConnectionClose>>16 {
		c.write(m.Append(nil, 0))
	} else {
		c.write(m.Append(nil, 1))
	}
}

func (c *client) payload() []byte {
	start, err := c.in.Peek(frame.HeadBytes)
	require.NoError(c.t, err)
	head, err := frame.ParseHead(start, 1<<16)
	require.NoError(c.t, err)
	whole := make([]byte, head.Size+frame.Overhead)
	_, err = io.ReadFull(c.in, whole)
	require.NoError(c.t, err)
	return whole[frame.HeadBytes : len(whole)-1]
}

// next returns the next method. The bodies of all messages are empty.
func (c *client) next() (m frame.Method, _ error) {
	require.NoError(c.t, m.Decode(c.payload()))
	switch m.ID {
	case frame.ChannelClose:
		c.send(frame.Method{ID: frame.ChannelCloseOk})
		return m, closed{m}
	case frame.ConnectionClose:
		c.socket.Write((&frame.Method{ID: frame.ConnectionCloseOk}).Append(nil, 0)) // the server need not wait for it
		c.socket.Close()
		c.socket = nil
		return m, closed{m}
	case frame.BasicGetOk, frame.BasicDeliver:
		var p frame.Properties
		_, encoded, err := frame.ParseHeader(c.payload())
		require.NoError(c.t, err)
		require.NoError(c.t, p.Parse(encoded))
		c.tag = m.DeliveryTag
		c.replyTo = string(p[frame.ReplyTo])
		c.priority = p[frame.Priority]
	}
	return m, nil
}

// call returns the answer to m, and skips deliveries.
func (c *client) call(m frame.Method) (frame.Method, error) {
	c.send(m)
	return c.answer()
}

// must is call for a method that the server must accept.
func (c *client) must(m frame.Method) {
	c.t.Helper()
	_, err := c.call(m)
	require.NoError(c.t, err)
}

// publishBody sends a message with a body, which this client cannot receive.
func (c *client) publishBody(exchange string, p frame.Properties, body string) {
	m := frame.Method{ID: frame.BasicPublish, Exchange: exchange}
	head := frame.AppendHeader(m.Append(nil, 1), 1, uint64(len(body)), p.Append(nil))
	c.write(frame.Append(head, frame.TypeBody, 1, []byte(body)))
}

func (c *client) answer() (frame.Method, error) {
	for {
		if m, err := c.next(); m.ID != frame.BasicDeliver {
			return m, err
		}
	}
}

func (c *client) close() {
	if c.socket != nil {
		c.call(frame.Method{ID: frame.ConnectionClose})
	}
	if c.socket != nil {
		c.socket.Close()
	}
}

// run executes operations that are separated by ";". It returns the first exception, or else the result of the last operation.
func (c *client) run(line string) (result string) {
	for operation := range strings.SplitSeq(line, ";") {
		var err error
		result, err = c.execute(strings.Fields(operation))
		if err != nil {
			return err.Error()
		}
	}
	return result
}

// execute runs one operation: a verb, its operands, flags and arguments as KEY=VALUE. The operand "-" is the empty name.
func (c *client) execute(words []string) (string, error) {
	var m frame.Method
	operands := make([]string, 0, 4)
	has := func(flag string) bool { return slices.Contains(words[1:], flag) }
	for _, word := range words[1:] {
		key, value, isArgument := strings.Cut(word, "=")
		if n, err := strconv.ParseInt(value, 10, 64); err == nil {
			m.Table = m.Table.With(key, frame.Int(n))
		} else if isArgument {
			m.Table = m.Table.With(key, frame.Text(value))
		} else if word == "-" {
			operands = append(operands, "")
		} else {
			operands = append(operands, word)
		}
	}
	operands = append(operands, "", "", "")
	m.Passive = has("passive")
	m.Exclusive = has("exclusive")
	m.Durable = !m.Exclusive && !has("transient")
	m.AutoDelete = has("auto-delete")
	m.NoAck = has("no-ack")
	m.Queue = operands[0]
	m.Exchange = operands[0]
	switch verb := words[0]; verb {
	case "login":
		return "ok", nil
	case "publish":
		return c.publish(operands[0], operands[1], m.Table)
	case "reply":
		return c.publish("", c.replyTo, m.Table)
	case "reject":
		c.send(frame.Method{ID: frame.BasicReject, DeliveryTag: c.tag})
		m = frame.Method{ID: frame.BasicQos}
	case "count":
		m.ID = frame.QueueDeclare
		m.Passive = true
		answer, err := c.call(m)
		return fmt.Sprint(answer.Messages, " messages"), err
	case "exchange":
		m.ID = frame.ExchangeDeclare
		m.Type = "fanout"
	case "bind", "unbind", "bind-exchange", "unbind-exchange":
		m.ID = verbs[verb]
		m.Destination = operands[0]
		m.Exchange = operands[1]
	default:
		require.Contains(c.t, verbs, verb)
		m.ID = verbs[verb]
	}
	answer, err := c.call(m)
	if answer.ID == frame.BasicGetEmpty {
		return "empty", err
	}
	return "ok", err
}

var verbs = map[string]frame.ID{
	"queue": frame.QueueDeclare, "delete-queue": frame.QueueDelete, "purge": frame.QueuePurge, "delete-exchange": frame.ExchangeDelete,
	"bind": frame.QueueBind, "unbind": frame.QueueUnbind, "bind-exchange": frame.ExchangeBind, "unbind-exchange": frame.ExchangeUnbind,
	"get": frame.BasicGet, "consume": frame.BasicConsume,
}

// publish sends empty messages, and awaits each confirm. Its options are times, user-id and reply-to.
func (c *client) publish(exchange, key string, options frame.Table) (string, error) {
	if !c.confirming {
		c.confirming = true
		if _, err := c.call(frame.Method{ID: frame.ConfirmSelect}); err != nil {
			return "", err
		}
	}
	p := frame.Properties{frame.DeliveryMode: {2}}
	if v, ok := options.Get("user-id"); ok {
		p[frame.UserID] = v.Data
	}
	if v, ok := options.Get("reply-to"); ok {
		p[frame.ReplyTo] = v.Data
	}
	v, _ := options.Get("times")
	times, _ := v.Int()
	acks := 0
	for range max(times, 1) {
		m := frame.Method{ID: frame.BasicPublish, Exchange: exchange, RoutingKey: key}
		c.write(frame.AppendHeader(m.Append(nil, 1), 1, 0, p.Append(nil)))
		confirm, err := c.answer()
		if err != nil {
			return "", err
		}
		if confirm.ID == frame.BasicAck {
			acks++
		}
	}
	return fmt.Sprint(acks, " confirmed"), nil
}

// ask runs a line on a connection of its own: the login, the virtual host, and the operations.
func ask(t *testing.T, address, line string) string {
	words := strings.SplitN(strings.Join(strings.Fields(line), " "), " ", 3)
	c, err := dial(t, address, words[0], words[1])
	defer c.close()
	if err != nil {
		return err.Error()
	}
	return c.run(words[2])
}
