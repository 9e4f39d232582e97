package cli

// Goal: an AMQP client that declares what a definitions file has finds the imported objects equivalent, and an export of what a client has
// declared imports as the same. Method: a client in raw frames reads the file, and declares each entry.

import (
	"encoding/binary"
	"encoding/json"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

const clientsFile = `{"exchanges":[
	{"name":"flags","type":"fanout","durable":false,"auto_delete":true,"internal":true},
	{"name":"plain","type":"direct","durable":true,"arguments":{"alternate-exchange":"flags","owner":"ann"}},
	{"name":"later","type":"x-delayed-message","durable":true,"arguments":{"x-delayed-type":"topic"}}],
"queues":[
	{"name":"auto","durable":true,"auto_delete":true},
	{"name":"passing","durable":false,"auto_delete":true,"arguments":{"x-expires":60000}},
	{"name":"default","durable":true,"arguments":{"x-dead-letter-exchange":"","x-message-ttl":0,"x-queue-mode":"lazy"}},
	{"name":"both","durable":true,"arguments":{"x-dead-letter-exchange":"","x-dead-letter-routing-key":""}},
	{"name":"key","durable":true,"arguments":{"x-dead-letter-exchange":"plain","x-dead-letter-routing-key":"","x-max-length":5}},
	{"name":"classic","durable":true,"arguments":{"x-single-active-consumer":true,"x-max-priority":3}},
	{"name":"quorum","durable":true,"arguments":{"x-single-active-consumer":true,"x-queue-type":"quorum","x-delivery-limit":-1}}]}`

// declaringClient is an AMQP connection that can only declare.
type declaringClient struct {
	t      *testing.T
	socket net.Conn
}

func shortString(s string) string { return string([]byte{byte(len(s))}) + s }
func longString(s string) string {
	return string(binary.BigEndian.AppendUint32(nil, uint32(len(s)))) + s
}

func (c declaringClient) write(s string) {
	_, err := io.WriteString(c.socket, s)
	require.NoError(c.t, err)
}

func (c declaringClient) send(channel byte, method string) {
	c.write(string([]byte{1, 0, channel}) + longString(method) + "\xce")
}

// expect reads a frame, which must have this class and method.
func (c declaringClient) expect(id string) {
	head := make([]byte, 7)
	_, err := io.ReadFull(c.socket, head)
	require.NoError(c.t, err)
	rest := make([]byte, binary.BigEndian.Uint32(head[3:])+1)
	_, err = io.ReadFull(c.socket, rest)
	require.NoError(c.t, err)
	require.Equal(c.t, id, string(rest[:4]), "%q", rest)
}

func tableOf(arguments map[string]any) string {
	var table strings.Builder
	for name, value := range arguments {
		table.WriteString(shortString(name))
		switch v := value.(type) {
		case string:
			table.WriteString("S" + longString(v))
		case bool:
			table.WriteString("t" + flagBits(v))
		case float64:
			table.Write(binary.BigEndian.AppendUint64([]byte("l"), uint64(int64(v))))
		}
	}
	return longString(table.String())
}

func flagBits(flags ...bool) string {
	var bits byte
	for i, set := range flags {
		if set {
			bits |= 1 << i
		}
	}
	return string([]byte{bits})
}

// declareOverAMQP declares the exchanges and queues of a definitions file.
func declareOverAMQP(t *testing.T, address, text string) {
	var file struct {
		Exchanges, Queues []struct {
			Name, Type        string
			Durable, Internal bool
			AutoDelete        bool `json:"auto_delete"`
			Arguments         map[string]any
		}
	}
	require.NoError(t, json.Unmarshal([]byte(text), &file))
	socket, err := net.Dial("tcp", address)
	require.NoError(t, err)
	defer socket.Close()
	require.NoError(t, socket.SetDeadline(time.Now().Add(testenv.Limit)))
	c := declaringClient{t, socket}
	c.write("AMQP\x00\x00\x09\x01")
	c.expect("\x00\x0a\x00\x0a") // connection.start
	c.send(0, "\x00\x0a\x00\x0b"+tableOf(nil)+shortString("PLAIN")+longString("\x00ann\x00password")+shortString("en_US"))
	c.expect("\x00\x0a\x00\x1e") // connection.tune
	c.send(0, "\x00\x0a\x00\x1f\x00\x01\x00\x01\x00\x00\x00\x00")
	c.send(0, "\x00\x0a\x00\x28"+shortString("/")+"\x00\x00")
	c.expect("\x00\x0a\x00\x29") // connection.open-ok
	c.send(1, "\x00\x14\x00\x0a\x00")
	c.expect("\x00\x14\x00\x0b") // channel.open-ok
	for _, x := range file.Exchanges {
		flags := flagBits(false, x.Durable, x.AutoDelete, x.Internal)
		c.send(1, "\x00\x28\x00\x0a\x00\x00"+shortString(x.Name)+shortString(x.Type)+flags+tableOf(x.Arguments))
		c.expect("\x00\x28\x00\x0b") // exchange.declare-ok
	}
	for _, q := range file.Queues {
		c.send(1, "\x00\x32\x00\x0a\x00\x00"+shortString(q.Name)+flagBits(false, q.Durable, false, q.AutoDelete)+tableOf(q.Arguments))
		c.expect("\x00\x32\x00\x0b") // queue.declare-ok
	}
}

// servingAMQP returns a new broker, and the address of its AMQP listener.
func servingAMQP(t *testing.T) (testBroker, string) {
	p := running(t, t.TempDir())
	server, err := amqp.NewServer(p.b, amqp.Options{Login: amqp.Users(map[string]string{"ann": "password"})})
	require.NoError(t, err)
	l, err := net.Listen("tcp", anyPort)
	require.NoError(t, err)
	ended := make(chan error, 1)
	go func() { ended <- server.Serve(l) }() // ends with Shutdown; the cleanup waits
	t.Cleanup(func() {
		_ = server.Shutdown(t.Context()) // that context has ended, so it does not wait for clients
		require.NoError(t, <-ended)
	})
	return p, l.Addr().String()
}

func TestImportedDefinitionsSuitAMQPClients(t *testing.T) {
	p, address := servingAMQP(t)
	withPolicy := `{"policies":[{"name":"p","pattern":"^(auto|later)$","definition":{"message-ttl":5,"alternate-exchange":"flags"}}],` +
		clientsFile[1:]
	require.Contains(t, p.ok("definitions", "import", "-dry-run", saved(t, withPolicy)), "the option amqp")
	p.ok("definitions", "import", "-amqp", saved(t, withPolicy))
	declareOverAMQP(t, address, clientsFile)
}

func TestImportOverWhatAMQPClientsDeclared(t *testing.T) {
	p, address := servingAMQP(t)
	declareOverAMQP(t, address, clientsFile)
	before := inspect.Declarations(t, p.b)
	p.ok("definitions", "import", saved(t, clientsFile))
	p.ok("definitions", "import", "-amqp", saved(t, clientsFile))
	require.Equal(t, before, inspect.Declarations(t, p.b))
}

func TestExportOfWhatAMQPClientsDeclared(t *testing.T) {
	from, address := servingAMQP(t)
	declareOverAMQP(t, address, clientsFile)
	export := from.ok("definitions", "export")
	from.ok("definitions", "import", saved(t, export))

	to, address := servingAMQP(t)
	require.NotContains(t, to.ok("definitions", "import", saved(t, export)), "left out")
	require.Equal(t, export, to.ok("definitions", "export"))
	declareOverAMQP(t, address, clientsFile)
}
