package cli

// Goal: serve -amqp admits the logins that it was given, and no plaintext beyond loopback, and shows its connections. Method: as in
// serve_test.go. Package amqp tests the protocol, so these tests only log in.

import (
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

func sized(before, s, after string) string {
	return string(binary.BigEndian.AppendUint32([]byte(before), uint32(len(s)))) + s + after
}

func methodFrame(method string) string { return sized("\x01\x00\x00", method, "\xce") }

// exchangeFrames sends bytes, and returns the method in the next frame from the server. It begins with the IDs of class and method.
func exchangeFrames(t *testing.T, socket net.Conn, sent string) string {
	_, err := io.WriteString(socket, sent)
	require.NoError(t, err)
	head := make([]byte, 7)
	_, err = io.ReadFull(socket, head)
	require.NoError(t, err)
	rest := make([]byte, binary.BigEndian.Uint32(head[3:])+1)
	_, err = io.ReadFull(socket, rest)
	require.NoError(t, err)
	return string(rest)
}

// admitted reports whether the server answers a login with connection.tune. The socket is closed with the test.
func admitted(t *testing.T, socket net.Conn, user, password string) bool {
	t.Cleanup(func() { socket.Close() })
	exchangeFrames(t, socket, "AMQP\x00\x00\x09\x01")
	capabilities := sized("\x0ccapabilitiesF", "\x1cauthentication_failure_closet\x01", "") // or a refusal only closes the socket
	startOk := sized(sized("\x00\x0a\x00\x0b", capabilities, "\x05PLAIN"), "\x00"+user+"\x00"+password, "\x05en_US")
	return exchangeFrames(t, socket, methodFrame(startOk))[:4] == "\x00\x0a\x00\x1e"
}

func TestServeAMQP(t *testing.T) {
	logins := saved(t, "\ufeff# workers\r\nann : pass:word\r\n\r\nbob:other\r\n")
	url := serving(t, "-dir", t.TempDir(), "-http", "off", "-amqp", anyPort, "-amqp-logins-file", logins)["AMQP"]
	for login, want := range map[[2]string]bool{
		{"ann", "pass:word"}: true, {"bob", "other"}: true, {"ann", "other"}: false, {"guest", "guest"}: false,
	} {
		socket, err := net.Dial("tcp", strings.TrimPrefix(url, "amqp://"))
		require.NoError(t, err)
		require.Equal(t, want, admitted(t, socket, login[0], login[1]), login)
	}
}

func TestServeAMQPDiscards(t *testing.T) {
	const login = "admin:a password for tests"
	t.Setenv("BOURSE_LOGIN", login)
	t.Setenv("BOURSE_AMQP_LOGINS", "ann:password")
	urls := serving(t, "-dir", t.TempDir(), "-http", anyPort, "-amqp", anyPort, "-amqp-discard")
	socket, err := net.Dial("tcp", strings.TrimPrefix(urls["AMQP"], "amqp://"))
	require.NoError(t, err)
	require.True(t, admitted(t, socket, "ann", "password"))
	tuneOk, open := "\x00\x0a\x00\x1f\x00\x00\x00\x00\x00\x00\x00\x00", "\x00\x0a\x00\x28\x01/\x00\x00"
	exchangeFrames(t, socket, methodFrame(tuneOk)+methodFrame(open))
	channelOpen, declare := "\x00\x14\x00\x0a\x00", "\x00\x32\x00\x0a\x00\x00\x01q\x02\x00\x00\x00\x00"
	for _, method := range []string{channelOpen, declare} {
		exchangeFrames(t, socket, sized("\x01\x00\x01", method, "\xce"))
	}
	_, body := fetch(t, nil, urls["web UI"]+"queues/q", login)
	require.Regexp(t, `discard":\s*true`, body)
}

func TestServeShowsAMQPConnections(t *testing.T) {
	const login = "admin:a password for tests"
	t.Setenv("BOURSE_LOGIN", login)
	t.Setenv("BOURSE_AMQP_LOGINS", "ann:password")
	get := func(url string) string {
		status, body := fetch(t, nil, url, login)
		require.Equal(t, http.StatusOK, status, body)
		return body
	}
	without := serving(t, "-dir", t.TempDir(), "-http", anyPort)
	require.NotContains(t, get(without["metrics"]), "amqp")
	require.NotContains(t, get(without["web UI"]+"overview"), "amqp")

	at := serving(t, "-dir", t.TempDir(), "-http", anyPort, "-amqp", anyPort)
	require.Contains(t, get(at["metrics"]), "\nbourse_amqp_connections 0\n")
	socket, err := net.Dial("tcp", strings.TrimPrefix(at["AMQP"], "amqp://"))
	require.NoError(t, err)
	require.True(t, admitted(t, socket, "ann", "password"))
	tuneOk, open := "\x00\x0a\x00\x1f\x00\x01\x00\x00\x10\x00\x00\x00", "\x00\x0a\x00\x28\x01/\x00\x00"
	require.Equal(t, "\x00\x0a\x00\x29", exchangeFrames(t, socket, methodFrame(tuneOk)+methodFrame(open))[:4], "open-ok")
	require.Contains(t, get(at["metrics"]), "\nbourse_amqp_connections 1\n")

	var list struct {
		Connections []struct{ Name, User, Address string }
	}
	connections := at["web UI"] + "amqp-connections"
	require.NoError(t, json.Unmarshal([]byte(get(connections)), &list))
	require.Len(t, list.Connections, 1)
	require.Equal(t, "ann "+socket.LocalAddr().String(), list.Connections[0].User+" "+list.Connections[0].Address)
	require.Equal(t, http.StatusUnauthorized, statusAt(t, connections, ""))

	request, err := http.NewRequest(http.MethodDelete, connections+"/"+url.PathEscape(list.Connections[0].Name), nil)
	require.NoError(t, err)
	request.SetBasicAuth("admin", strings.TrimPrefix(login, "admin:"))
	response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
	require.Equal(t, http.StatusNoContent, response.StatusCode)
	require.Equal(t, "\x00\x0a\x00\x32\x01\x40", exchangeFrames(t, socket, "")[:6], "connection.close with the code 320")
	require.NoError(t, socket.Close())
	testenv.Until(t, func() bool { return strings.Contains(get(at["metrics"]), "\nbourse_amqp_connections 0\n") })
}

func TestServeAMQPOverTLS(t *testing.T) {
	cert, key, trusted := certificate(t)
	t.Setenv("BOURSE_AMQP_LOGINS", "ann:password")
	url := serving(t, "-dir", t.TempDir(), "-http", "off", "-amqp", anyPort, "-amqp-cert", cert, "-amqp-key", key)["AMQP"]
	socket, err := tls.Dial("tcp", strings.TrimPrefix(url, "amqps://"), &tls.Config{RootCAs: trusted})
	require.NoError(t, err)
	require.True(t, admitted(t, socket, "ann", "password"))
}

func TestServeAMQPConfig(t *testing.T) {
	read := func(options string, more ...string) (serveConfig, error) {
		c := newCall(console{ctx: ctx}, "serve", nil)
		c.args = append(strings.Fields("-dir data "+options), more...)
		return parseServe(c)
	}
	refused := func(why, options string, more ...string) {
		_, err := read(options, more...)
		require.ErrorContains(t, err, why, options)
		require.NotContains(t, err.Error(), "s3cret")
	}
	refused("-amqp needs lines of USER:PASSWORD", "-amqp "+anyPort)
	for _, logins := range []string{"s3cret", ":s3cret", "ann:s3cret\nbob:"} {
		refused("is not USER:PASSWORD", "-amqp "+anyPort, "-amqp-logins-file", saved(t, logins))
	}
	refused("ends with a comment", "-amqp "+anyPort, "-amqp-logins-file", saved(t, "ann:s3cret # hers"))
	refused("login 2 in -amqp-logins-file repeats a user", "-amqp "+anyPort, "-amqp-logins-file", saved(t, "ann:s3cret\nann:s3cret"))

	t.Setenv("BOURSE_AMQP_LOGINS", "ann:s3cret")
	cfg, err := read("")
	require.NoError(t, err)
	require.Nil(t, cfg.amqp.address, "logins alone open no port")
	refused("need each other", "-amqp :5672 -amqp-cert x")
	refused("-insecure-amqp needs -amqp", "-insecure-amqp")
	refused("want HOST:PORT", "-amqp 5672")
}
