package deploymenttest

// Goal: the URL logs in, and the server ends with the test although a client is still connected. Method: a handshake in raw frames.

import (
	"bufio"
	"io"
	"net"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/amqp/amqptest"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestURLOfAmqptest(t *testing.T) {
	testenv.NoLeaks(t)
	var socket net.Conn
	t.Cleanup(func() { socket.Close() })
	u, err := url.Parse(amqptest.URL(t, nil))
	require.NoError(t, err)
	socket, err = net.Dial("tcp", u.Host)
	require.NoError(t, err)
	password, _ := u.User.Password()
	out := []byte(frame.Protocol)
	for _, m := range []frame.Method{
		{ID: frame.ConnectionStartOk, Mechanism: "PLAIN", Secret: []byte("\x00" + u.User.Username() + "\x00" + password)},
		{ID: frame.ConnectionTuneOk}, {ID: frame.ConnectionOpen, VHost: u.Path[1:]},
	} {
		out = m.Append(out, 0)
	}
	_, err = socket.Write(out)
	require.NoError(t, err)
	in := bufio.NewReader(socket)
	for _, want := range []frame.ID{frame.ConnectionStart, frame.ConnectionTune, frame.ConnectionOpenOk} {
		b, _ := in.Peek(frame.HeadBytes)
		head, err := frame.ParseHead(b, frame.MinMax)
		require.NoError(t, err)
		b = make([]byte, head.Size+frame.Overhead)
		_, err = io.ReadFull(in, b)
		require.NoError(t, err)
		var m frame.Method
		require.NoError(t, m.Decode(b[frame.HeadBytes:len(b)-1]))
		require.Equal(t, want, m.ID, m.Text)
	}
}
