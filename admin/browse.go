package admin

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/admin/internal/apijson"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/jobs/orphan"
	"github.com/boursemq/bourse/internal/outbound"
)

// Limits of browsing.
const (
	maxMessagesLimit   = 1000     // messages in a response
	maxScanMessages    = 100_000  // messages that one request reads
	maxScanBytes       = 64 << 20 // bytes that one request reads; the message that exceeds the limit is the last
	maxSummaryCauses   = 100
	listPreviewBytes   = 256
	singlePreviewBytes = 1 << 20
)

type messageJSON struct {
	Ref          string         `json:"ref"`
	Seq          uint64         `json:"seq,string"`
	State        string         `json:"state"`
	Waiting      string         `json:"waiting,omitempty"`
	Shard        string         `json:"shard,omitempty"`
	Orphan       orphan.Reason  `json:"orphan,omitempty"`
	Level        int            `json:"level"`
	DeliveryMode string         `json:"delivery_mode"`
	EnqueuedAt   apijson.Time   `json:"enqueued_at"`
	Age          apijson.Millis `json:"age_ms"`
	ReadyAt      apijson.Time   `json:"ready_at,omitzero"`
	ExpiresAt    apijson.Time   `json:"expires_at,omitzero"`
	Deliveries   int            `json:"deliveries"`
	Failures     int            `json:"failures"`

	Progress  *progressJSON `json:"progress,omitempty"`
	LastEntry *entryJSON    `json:"last_entry,omitempty"`
	Journal   []entryJSON   `json:"journal,omitempty"` // not in a list

	LastError       string `json:"last_error,omitempty"`
	LastErrorBase64 string `json:"last_error_base64,omitempty"`

	Consumer string       `json:"consumer,omitempty"`
	Tag      uint64       `json:"tag,string,omitempty"`
	Deadline apijson.Time `json:"deadline,omitzero"`

	DiedAt     apijson.Time `json:"died_at,omitzero"`
	Reason     string       `json:"reason,omitempty"`
	Note       string       `json:"note,omitempty"`
	NoteBase64 string       `json:"note_base64,omitempty"`

	Deaths []deathJSON `json:"deaths,omitempty"`
	storedJSON
	Error string `json:"error,omitempty"`
}

type deathJSON struct {
	Queue      string       `json:"queue"`
	Reason     string       `json:"reason"`
	Count      int          `json:"count"`
	Failures   int          `json:"failures"`
	First      apijson.Time `json:"first"`
	Last       apijson.Time `json:"last"`
	Exchange   string       `json:"exchange"`
	RoutingKey string       `json:"routing_key"`
	Note       string       `json:"note,omitempty"`
	NoteBase64 string       `json:"note_base64,omitempty"`
}

// messageToJSON converts m, with up to preview bytes of its body. unreadable is the error that Browse returned with m, if any.
func messageToJSON(m *bourse.Browsed, unreadable error, now time.Time, preview int) *messageJSON {
	j := &messageJSON{
		Ref: m.Token(), Seq: m.Seq, State: m.State.String(), Waiting: waitOf(m), Shard: m.Shard, Level: m.Level,
		DeliveryMode: deliveryModeToJSON(&m.Message), EnqueuedAt: apijson.Time(m.EnqueuedAt), Age: apijson.Age(now.Sub(m.EnqueuedAt)),
		ReadyAt: apijson.Time(m.ReadyAt), ExpiresAt: apijson.Time(m.ExpiresAt), Deliveries: m.Deliveries, Failures: m.Failures,
		Progress: progressToJSON(m.Progress), LastEntry: lastEntryToJSON(m.Journal), Consumer: m.Holder, Tag: m.Tag,
		Deadline: apijson.Time(m.Deadline), DiedAt: apijson.Time(m.DiedAt), Reason: m.Reason, Deaths: deathsToJSON(m.Deaths),
		storedJSON: storedToJSON(&m.Message, preview),
	}
	j.Note, j.NoteBase64 = apijson.TextOrBase64([]byte(m.Note))
	j.LastError, j.LastErrorBase64 = apijson.TextOrBase64([]byte(m.LastError))
	if unreadable != nil {
		j.Error = apierror.From(unreadable).Message
	}
	return j
}

func deathsToJSON(deaths []bourse.Death) (list []deathJSON) {
	for _, d := range deaths {
		note, encoded := apijson.TextOrBase64([]byte(d.Note))
		list = append(list, deathJSON{
			d.Queue, d.Reason, d.Count, d.Failures, apijson.Time(d.First), apijson.Time(d.Last), d.Exchange, d.RoutingKey, note, encoded,
		})
	}
	return list
}

// previewOfBody returns up to maximum bytes of body. It does not split a character of UTF-8 text.
func previewOfBody(body []byte, maximum int) []byte {
	if len(body) <= maximum {
		return body
	}
	for end := maximum; end >= max(0, maximum-utf8.UTFMax+1); end-- {
		if utf8.RuneStart(body[end]) && utf8.Valid(body[:end]) {
			return body[:end]
		}
	}
	return body[:maximum]
}

// scanJSON says how far a scan has come.
type scanJSON struct {
	Now     apijson.Time `json:"now"`
	Scanned int          `json:"scanned"`
	Next    string       `json:"next,omitempty"`
	Mark    string       `json:"mark"`
}

// scan calls found for the messages that match the filter of r, until found returns false or a scan limit is reached.
func (s *server) scan(
	ctx context.Context, r *request, found func(m *bourse.Browsed, unreadable error, now time.Time) (room bool),
) (scanJSON, error) {
	var opts bourse.BrowseOptions
	if r.query.Has("after") {
		opts.After = r.locator("after", r.query.Get("after"))
	}
	f, err := s.newFilter(r)
	if err != nil {
		return scanJSON{}, err
	}
	opts.States = f.states
	opts.Since = f.since
	j, room, read := scanJSON{Now: apijson.Time(f.now), Mark: markToJSON(f.until)}, true, 0
	var last bourse.Locator
	for m, err := range s.b.Browse(f.narrow(ctx), r.name, opts) {
		if m == nil {
			return j, err
		}
		// m proves that there are more messages, so the response gets a cursor.
		if !room || j.Scanned == maxScanMessages || read >= maxScanBytes {
			j.Next = last.Token()
			break
		}
		read += bytesOfMessage(m)
		j.Scanned++
		last = m.Locator
		if f.matches(m, err == nil) {
			room = found(m, err, f.now)
		}
	}
	return j, nil
}

// bytesOfMessage returns the approximate size of m.
func bytesOfMessage(m *bourse.Browsed) int {
	n := backend.MessageOf(&m.Message).Size()
	for i := range m.Journal {
		n += len(m.Journal[i].Name) + len(m.Journal[i].Value)
	}
	return n
}

// locator parses the ref or the seq of a message. An error goes to r.paramErr.
func (r *request) locator(field, token string) bourse.Locator {
	l, err := bourse.ParseLocator(r.name, token)
	if err != nil {
		r.reject(apierror.Invalid(field, "is %.80q, which is neither the ref nor the seq of a message", token))
	}
	return l
}

func (s *server) listMessages(r *request) (any, error) {
	limit, preview := r.number("limit", defaultLimit, 1, maxMessagesLimit), r.number("preview", listPreviewBytes, 0, bourse.MaxBodyBytes)
	list := []*messageJSON{}
	var response messageResponse
	scanned, err := s.scan(response.context(r), r, func(m *bourse.Browsed, unreadable error, now time.Time) bool {
		list = append(list, response.add(m, unreadable, now, preview))
		return len(list) < limit
	})
	return response.finish(s, r, struct {
		scanJSON
		Messages []*messageJSON `json:"messages"`
	}{scanned, list}, err)
}

func (s *server) getSummary(r *request) (any, error) {
	matched, counts, sources := 0, causeCounts{}, map[string]int{}
	selects, selected := r.flag("select"), newSelection()
	var suspended suspendedCounts
	var account outbound.Account
	defer account.Release()
	scanned, err := s.scan(outbound.WithAccount(r.ctx, &account), r, func(m *bourse.Browsed, _ error, _ time.Time) bool {
		matched++
		suspended.add(m)
		if selects {
			selected.add(m)
		}
		if c := causeOfDeath(m); c.Reason != "" {
			counts.add(c)
			sources[c.Queue]++
		}
		return true
	})
	deaths, others := make([]causeCountJSON, 0, len(counts)), 0
	for _, c := range counts {
		deaths = append(deaths, *c)
	}
	slices.SortFunc(deaths, func(a, b causeCountJSON) int {
		return cmp.Or(b.Count-a.Count, cmp.Compare(a.Queue, b.Queue), cmp.Compare(a.Reason, b.Reason), cmp.Compare(a.Note, b.Note))
	})
	var encoded string
	if selects {
		matched, encoded = selected.size(), selected.encode(r.name) // Browse repeats a message that changes its state
	}
	shown := min(len(deaths), maxSummaryCauses)
	for _, d := range deaths[shown:] {
		others += d.Count
	}
	return struct {
		scanJSON
		suspendedCounts
		Matched     int              `json:"matched"`
		Deaths      []causeCountJSON `json:"deaths"`
		OtherDeaths int              `json:"other_deaths"`
		DiedIn      map[string]int   `json:"died_in"`
		Selection   string           `json:"selection,omitempty"`
	}{scanned, suspended, matched, deaths[:shown], others, sources, encoded}, err
}

// peek calls Broker.Peek for the message that the path names.
func (s *server) peek(ctx context.Context, r *request) (*bourse.Browsed, error) {
	l := r.locator("ref", r.ref)
	if r.paramErr != nil {
		return nil, r.paramErr
	}
	return s.b.Peek(ctx, l)
}

func (s *server) getMessage(r *request) (any, error) {
	preview := r.number("preview", singlePreviewBytes, 0, bourse.MaxBodyBytes)
	var response messageResponse
	m, err := s.peek(response.context(r), r)
	if m == nil {
		return response.finish(s, r, nil, err)
	}
	j := response.add(m, err, s.clock.Now(), preview)
	j.Journal = journalToJSON(m.Journal)
	return response.finish(s, r, j, nil)
}

// getBody sends a body as a download, whatever it contains. No data from the publisher gets into a response header.
func (s *server) getBody(r *request) (any, error) {
	var account outbound.Account
	defer account.Release()
	m, err := s.peek(outbound.WithAccount(r.ctx, &account), r)
	if err != nil {
		return nil, err
	}
	var content io.ReadSeeker = bytes.NewReader(m.Body)
	large, seq := account.Claim(m.Body), m.Seq
	if large != nil {
		content = io.NewSectionReader(large, 0, int64(large.Len()))
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer large.Release()
		w.Header().Set("Content-Type", "application/octet-stream")
		w.Header().Set("Content-Disposition", fmt.Sprintf(`attachment; filename="message-%d.bin"`, seq))
		http.ServeContent(w, r, "", time.Time{}, content)
	}), nil
}
