package outbox

// Goal: rows that a release has written stay readable, and the hashes in them keep their values. Method: golden data, which is never
// regenerated. The tests on databases are in the module dbtest.

import (
	"database/sql"
	"encoding/binary"
	"encoding/hex"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

// goldenMessage is the content of testdata/format1.hex.
func goldenMessage() bourse.Message {
	return bourse.Message{
		Exchange: "x", RoutingKey: "key", Mandatory: true, ID: "id", Priority: 3, Transient: true, GroupID: "group", TTL: time.Hour,
		Timeout: time.Minute, MaxRetries: 7, Delay: time.Second, DeliverAt: time.Unix(2e9, 1), Timestamp: time.Unix(1e9, 2),
		Retry: &bourse.Backoff{Min: time.Second, Max: time.Hour, Factor: 3, Jitter: 0.5},
		Headers: map[string]any{
			"text": "a", "number": int64(1<<62 + 1), "large": uint64(1 << 63), "float": 1.0, "bytes": []byte{0}, "bool": true,
			"time": time.Unix(1, 5).UTC(),
		},
		Body: []byte("\x00\xff"), Properties: []byte{1}, MoreKeys: []string{"more"},
	}
}

func goldenRow(t testing.TB) []byte {
	text, err := os.ReadFile("testdata/format1.hex")
	require.NoError(t, err)
	encoded, err := hex.DecodeString(strings.Join(strings.Fields(string(text)), ""))
	require.NoError(t, err)
	return encoded
}

func TestGoldenRow(t *testing.T) {
	want := goldenMessage()
	for field, v := range reflect.ValueOf(want).Fields() {
		require.False(t, v.IsZero(), "add a second golden row with %s", field.Name)
	}
	for _, encoded := range [][]byte{goldenRow(t), encode(&want)} {
		got, err := decode(encoded)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	require.Equal(t, int64(4499239168844134134), laneOf(&want))
	require.Equal(t, "af2eff0dc1e090e710dcaeb04d531d07", hex.EncodeToString(digest("queue", "id", "row", "")))
}

// goldenBackend has a fixed identity.
type goldenBackend struct{ backend.Backend }

func (goldenBackend) Identity() backend.Identity { return backend.Identity{ID: 1 << 63} }

// The values are those that cede82f7 writes into the column id, for a message with a binding and for one without.
func TestGoldenOrigins(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "bound"})
	box := &Box{broker: b, parts: backend.Parts{Backend: goldenBackend{backend.PartsOf(b).Backend}}}
	for key, golden := range map[string]string{"bound": "66726f6d2f1c3a003839616263646566", "unbound": "66726f6d2f1c3a013839616263646566"} {
		id := box.withOrigin([]byte("0123456789abcdef"), &bourse.Message{RoutingKey: key})
		require.Equal(t, golden, hex.EncodeToString(id))
		r := row{id: id}
		require.False(t, r.isForeign(box.origin()))
		require.True(t, r.isForeign([]byte("any")))
	}
}

// A relay must give a row the stamp that a relay of another release has given it, and know that one's marks.
func TestGoldenStampAndMark(t *testing.T) {
	stamp := stampOf([]byte("0123456789abcdef"))
	require.Equal(t, "746dd6a356abf7abe6ca8180808040e6ca01", hex.EncodeToString(stamp.AppendTo(nil)))
	require.Equal(t, mark{hold: -4611686018427387899, place: -4}, mark{hold: holdAt(5), place: placeOf(7)})
}

func TestRowsOfADestinationCountUpForAnHour(t *testing.T) {
	var c counters
	number := func(destination string, after time.Duration) uint64 {
		return binary.BigEndian.Uint64(c.nextID(destination, time.Unix(1e9, 0).Add(after))[8:])
	}
	first := number("a", 0)
	require.NotEqual(t, first+1, number("b", 0))
	require.Equal(t, first+1, number("a", time.Minute))
	require.NotEqual(t, first+2, number("a", time.Hour))
}

func TestAFieldOfALaterReleaseIsNotDropped(t *testing.T) {
	_, err := decode(codec.Append([]byte{formatFields}, struct{ RoutingKey, Unknown string }{"q", "set"}))
	require.ErrorIs(t, err, errLaterRelease)
}

func TestATruncatedRowIsAnError(t *testing.T) {
	encoded := goldenRow(t)
	for n := range len(encoded) {
		_, err := decode(encoded[:n])
		require.Error(t, err, n)
	}
}

func TestOptions(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{})
	for text, opts := range map[string]Options{
		"outbox.Postgres, outbox.MySQL or outbox.SQLite": {},
		"Options.Table":         {Dialect: MySQL, Table: "a; b"},
		"48 lower-case":         {Dialect: Postgres, Table: strings.Repeat("a", 49)},
		"SQLite has no schemas": {Dialect: SQLite, Table: "a.b"},
		"Options.Poll":          {Dialect: SQLite, Poll: -1},
		"Options.Lease":         {Dialect: SQLite, Lease: 5},
		"Options.Remember":      {Dialect: SQLite, Remember: -time.Hour},
	} {
		_, err := New(new(sql.DB), b, opts)
		require.ErrorIs(t, err, bourse.ErrInvalid)
		require.ErrorContains(t, err, text)
	}
	_, err := New(nil, b, Options{Dialect: SQLite})
	require.ErrorIs(t, err, bourse.ErrInvalid)
	_, err = New(new(sql.DB), nil, Options{Dialect: SQLite})
	require.ErrorIs(t, err, bourse.ErrInvalid)
}
