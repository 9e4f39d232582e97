//go:build ci || long

package main

// The process that kill_test.go kills. It runs the shop on a directory, in virtual time, and asks its parent before it goes on from any
// point that matters: each call of the provider, and each side of each commit.

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/storage"
)

const (
	childVariable = "SAGA_CHILD"
	reviewTimeout = 72 * time.Hour
)

// child is what one process has to do. What was confirmed to an earlier one is not repeated, since that would hide its loss.
type child struct {
	Dir      string
	Start    time.Time
	Place    bool
	Review   bool
	ReviewAt time.Time
	Approve  bool
}

// request is a line from the child to its parent, which answers with a reply or with SIGKILL.
type request struct {
	At       time.Time
	What     string              // "before", "after", "placed", "reviewed", "outcome", or a call of the provider
	Commands []model.CommandKind // before, after
	Key, Arg string
}

type reply struct{ Value, Err string }

func TestChild(t *testing.T) {
	text := os.Getenv(childVariable)
	if text == "" {
		t.Skip("TestKillAtEveryCommit starts it")
	}
	var c child
	check(json.Unmarshal([]byte(text), &c))
	synctest.Test(t, func(t *testing.T) { c.run(t.Context()) })
}

func (c child) run(ctx context.Context) {
	sleepUntil(c.Start)
	p := &parent{replies: json.NewDecoder(os.Stdin)}
	quiet := slog.New(slog.DiscardHandler)
	e, err := bourse.NewLocalEngine(c.Dir, bourse.LocalOptions{FS: watchedFS{storage.OS, p}, SegmentBytes: 64 << 10, Logger: quiet})
	check(err)
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: e, Logger: quiet})
	check(err)
	s := &shop{broker: b, provider: p, reviewTimeout: reviewTimeout}
	check(s.start(ctx))
	o := order{ID: "order", Cents: 1999}
	if c.Place {
		check(s.place(ctx, o))
		p.ask(request{What: "placed"})
	}
	if c.Review {
		sleepUntil(c.ReviewAt)
		check(s.review(ctx, o.ID, c.Approve))
		p.ask(request{What: "reviewed"})
	}
	outcome, err := orders.Wait(ctx, b, o.ID)
	check(err)
	p.ask(request{What: "outcome", Arg: outcome})
	check(b.Shutdown(ctx))
	os.Exit(0) // or package testing would write to the parent
}

func sleepUntil(at time.Time) {
	if d := time.Until(at); d > 0 {
		time.Sleep(d)
	}
}

// parent is the child's end of the pipes. It is also the provider of the shop.
type parent struct {
	mu      sync.Mutex // held during a request, so that no other gets out while the child is being killed
	replies *json.Decoder
}

func (p *parent) ask(r request) (answer reply) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r.At = time.Now()
	check(json.NewEncoder(os.Stdout).Encode(r))
	check(p.replies.Decode(&answer))
	return answer
}

func (p *parent) call(what, key, arg string) (string, error) {
	time.Sleep(latency)
	switch answer := p.ask(request{What: what, Key: key, Arg: arg}); answer.Err {
	case "":
		return answer.Value, nil
	case errDeclined.Error():
		return "", errDeclined
	default:
		return "", errors.New(answer.Err)
	}
}

func (p *parent) Charge(_ context.Context, key string, o order) (string, error) {
	return p.call("charge", key, fmt.Sprint(o.Cents))
}

func (p *parent) Refund(_ context.Context, key, payment string) (string, error) {
	return p.call("refund", key, payment)
}

func (p *parent) Ship(_ context.Context, key string, o order) (string, error) {
	return p.call("ship", key, o.ID)
}

// watchedFS reports each write of commands to the log. What is written survives SIGKILL, so the write is the moment of the commit here, and
// nobody has heard of it before the write returns. For the same reason an fsync would only cost time.
type watchedFS struct {
	storage.FS
	parent *parent
}

func (fs watchedFS) Create(name string) (storage.File, error) {
	f, err := fs.FS.Create(name)
	return watchedFile{f, fs.parent}, err
}

func (fs watchedFS) Open(name string) (storage.File, error) {
	f, err := fs.FS.Open(name)
	return watchedFile{f, fs.parent}, err
}

func (watchedFS) SyncDir(string) error { return nil }

type watchedFile struct {
	storage.File
	parent *parent
}

func (watchedFile) Sync() error { return nil }

func (f watchedFile) WriteAt(data []byte, offset int64) (int, error) {
	records := data
	if offset == 0 {
		records = afterSegmentHeader(data)
	}
	commands := commandsIn(records)
	if len(commands) == 0 {
		return f.File.WriteAt(data, offset)
	}
	f.parent.ask(request{What: "before", Commands: commands})
	n, err := f.File.WriteAt(data, offset)
	check(err)
	f.parent.ask(request{What: "after", Commands: commands})
	return n, nil
}

// afterSegmentHeader returns the records that share the first write of a segment with its header, and nil for other files.
func afterSegmentHeader(data []byte) []byte {
	const magic, headerBytes = "bourseg1", 64
	if !bytes.HasPrefix(data, []byte(magic)) {
		return nil
	}
	return data[headerBytes:]
}

// commandsIn returns the kinds of the commands in some records, whose format is drawn in storage/record.go.
func commandsIn(records []byte) (kinds []model.CommandKind) {
	const lengthAt, kindAt, headerBytes, alignment, kindData = 4, 20, 40, 8, 1
	for len(records) > headerBytes && records[kindAt] == kindData {
		kinds = append(kinds, model.CommandKind(records[headerBytes]))
		size := headerBytes + int(binary.LittleEndian.Uint32(records[lengthAt:]))
		records = records[min((size+alignment-1)&^(alignment-1), len(records)):]
	}
	return kinds
}
