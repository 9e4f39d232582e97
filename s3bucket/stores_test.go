package s3bucket

// Goal: a broker is safe on stores that differ from Amazon's, and has a backup there. Method: a small store on loopback plays each
// difference.

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// store is the bucket jobs. Its zero value behaves as Amazon's does.
type store struct {
	refusesConditions bool // with 501, as Backblaze B2 does
	omitsTokens       bool // as DigitalOcean Spaces has done
	lacksVersion2     bool
	ignoresMarkers    bool

	mu          sync.Mutex
	objects     map[string][]byte // nil is a delete marker
	strays      int               // how many of the next writes get 501
	plainWrites int
	scanned     int // the objects and delete markers that listings have looked at
}

func (s *store) open(t *testing.T) bourse.Bucket {
	if s.objects == nil {
		s.objects = map[string][]byte{}
	}
	return served(t, s.serve, keys...)
}

func (s *store) serve(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	key, conditional := strings.TrimPrefix(r.URL.Path, "/jobs/"), r.Header.Get("If-None-Match") != ""
	switch {
	case key == "":
		s.list(w, r)
	case r.Method == http.MethodDelete:
		s.objects[key] = nil
		w.WriteHeader(http.StatusNoContent)
	case r.Method == http.MethodGet && s.objects[key] == nil:
		refusal(404, "NoSuchKey", "")(w, r)
	case r.Method == http.MethodGet:
		w.Header().Set("Last-Modified", time.Unix(0, 0).UTC().Format(http.TimeFormat))
		w.Write(s.objects[key])
	case s.strays > 0 || conditional && s.refusesConditions:
		s.strays--
		refusal(501, "NotImplemented", "")(w, r)
	case conditional && s.objects[key] != nil:
		refusal(412, "PreconditionFailed", "")(w, r)
	default:
		s.objects[key] = body
		if !conditional {
			s.plainWrites++
		}
	}
}

func (s *store) list(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	if query.Has("list-type") && s.lacksVersion2 {
		refusal(501, "NotImplemented", "")(w, r)
		return
	}
	after := query.Get("continuation-token")
	if !s.ignoresMarkers {
		after += query.Get("marker")
	}
	room, err := strconv.Atoi(query.Get("max-keys"))
	if err != nil {
		room = 1000
	}
	io.WriteString(w, "<ListBucketResult>")
	defer io.WriteString(w, "</ListBucketResult>")
	for _, key := range slices.Sorted(maps.Keys(s.objects)) {
		if key <= after || !strings.HasPrefix(key, query.Get("prefix")) {
			continue
		}
		s.scanned++
		if s.objects[key] == nil {
			continue
		}
		if room == 0 {
			io.WriteString(w, "<IsTruncated>true</IsTruncated>")
			if query.Has("list-type") && !s.omitsTokens {
				fmt.Fprintf(w, "<NextContinuationToken>%s</NextContinuationToken>", after)
			}
			return
		}
		fmt.Fprintf(w, "<Contents><Key>%s</Key></Contents>", key)
		after = key
		room--
	}
}

// fill adds objects, and then delete markers. It returns the names of the objects.
func (s *store) fill(objects, markers int) (names []string) {
	s.objects = map[string][]byte{}
	for i := range objects + markers {
		name := fmt.Sprintf("log/%05d", i)
		s.objects["mail/"+name] = nil
		if i < objects {
			s.objects["mail/"+name] = []byte("data")
			names = append(names, name)
		}
	}
	return names
}

func TestListingsAreWhole(t *testing.T) {
	for name, s := range map[string]*store{"usual": {}, "without tokens": {omitsTokens: true}, "without version 2": {lacksVersion2: true}} {
		for _, size := range []int{0, firstPageNames - 1, firstPageNames, firstPageNames + 1, 1000, 1001, 2001} {
			want := s.fill(size, 0)
			got, err := names(t.Context(), s.open(t))
			require.NoError(t, err, "%s, %d", name, size)
			require.Equal(t, want, got, "%s, %d", name, size)
		}
	}
	stuck := &store{omitsTokens: true, ignoresMarkers: true}
	stuck.fill(1001, 0)
	requireFailure(t, operations["list"](t.Context(), stuck.open(t)), "repeats names")

	onlyVersion1IsAPage := served(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("list-type") {
			w.WriteHeader(http.StatusNotImplemented)
		}
		io.WriteString(w, "<html></html>")
	}, keys...)
	requireFailure(t, operations["list"](t.Context(), onlyVersion1IsAPage), "no S3 listing")
}

func TestTheFirstNamesNeedNoScanOfDeleteMarkers(t *testing.T) {
	s := &store{}
	s.fill(100, 5000)
	count := 0
	for _, err := range s.open(t).List(t.Context(), "log/") {
		require.NoError(t, err)
		count++
		if count == 32 { // as many as a start reads
			break
		}
	}
	require.Less(t, s.scanned, 100)
}

func TestAStartScansNoMarkersOfTheLease(t *testing.T) {
	s := &store{}
	run := func() {
		b, err := bourse.NewBroker(t.Context(), bourse.Options{Dir: t.TempDir(), Offsite: bourse.Offsite{Bucket: s.open(t), Wait: true}})
		require.NoError(t, err)
		require.NoError(t, b.Close())
	}
	run()
	s.mu.Lock()
	for i := range 5000 {
		s.objects[fmt.Sprint("mail/lease/ffffffffffffffff", i)] = nil // They sort after the entries, as those of earlier numbers do.
	}
	s.scanned = 0
	s.mu.Unlock()
	run()
	require.Less(t, s.scanned, 1000)
}

func TestAListingMayBeSilentForLong(t *testing.T) {
	setEnvironment(t, keys...)
	synctest.Test(t, func(t *testing.T) {
		b, err := open("s3://jobs?endpoint=http://127.0.0.1:1", newTransport(func(context.Context, string, string) (net.Conn, error) {
			client, store := net.Pipe()
			go io.Copy(io.Discard, store) // ends when the client closes
			go func() {                   // ends by itself, before the bubble does
				time.Sleep(4 * silenceTimeout)
				io.WriteString(store, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 19\r\n\r\n<ListBucketResult/>")
			}()
			return client, nil
		}), new(refuser))
		require.NoError(t, err)
		require.NoError(t, operations["list"](t.Context(), b))
	})
}

func TestStoreWithoutConditions(t *testing.T) {
	s := &store{refusesConditions: true}
	_, err := bourse.NewBroker(t.Context(), bourse.Options{Dir: t.TempDir(), Offsite: bourse.Offsite{Bucket: s.open(t), Wait: true}})
	require.ErrorContains(t, err, "conditional writes")

	run := func(f func(*bourse.Broker)) {
		b, err := bourse.NewBroker(t.Context(), bourse.Options{Dir: t.TempDir(), Offsite: bourse.Offsite{Bucket: s.open(t)}})
		require.NoError(t, err)
		defer func() { require.NoError(t, b.Close()) }()
		f(b)
	}
	run(func(b *bourse.Broker) {
		require.NoError(t, b.Declare(t.Context(), bourse.Queue{Name: "q"}))
		require.NoError(t, b.Publish(t.Context(), bourse.Message{RoutingKey: "q", Body: []byte("kept")}))
	})
	run(func(b *bourse.Broker) {
		var bodies []string
		for m, err := range b.Browse(t.Context(), "q", bourse.BrowseOptions{}) {
			require.NoError(t, err)
			bodies = append(bodies, string(m.Body))
		}
		require.Equal(t, []string{"kept"}, bodies)
	})
}

// The store has conditions, and answers 501 to a series of writes: the first of a process, or later ones.
func TestStrayRefusalsLeaveFencingOn(t *testing.T) {
	for _, earlier := range []string{"", "log/0", "log/1"} { // none, one that succeeds, one that finds its object
		for strays := 1; strays <= 10; strays++ {
			s := &store{objects: map[string][]byte{"mail/log/1": []byte("another broker's")}}
			b := s.open(t)
			if earlier != "" {
				_ = b.Create(t.Context(), earlier, []byte("data"))
			}
			s.strays = strays
			for range strays {
				require.Error(t, operations["create"](t.Context(), b), "%q, %d", earlier, strays)
			}
			require.ErrorIs(t, operations["create"](t.Context(), b), fs.ErrExist, "%q, %d", earlier, strays)
			if earlier != "" || strays < 3 {
				require.Zero(t, s.plainWrites, "%q, %d", earlier, strays)
			}
		}
	}
}
