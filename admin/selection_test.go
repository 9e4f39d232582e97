package admin_test

// Goal: an action with the selections of a summary touches the messages that the summary counted, and no other.

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// selections returns the body of an action on what these summaries count, after a space.
func (f *fixture) selections(queue string, filters ...string) string {
	f.t.Helper()
	var all []any
	for _, filter := range filters {
		all = append(all, f.ok("GET /queues/"+queue+"/summary?select=true&"+filter).at("selection"))
	}
	body, err := json.Marshal(object{"selections": all})
	require.NoError(f.t, err)
	return " " + string(body)
}

func TestActionOnASelection(t *testing.T) {
	for name, q := range map[string]bourse.Queue{"plain": {Name: "q", Priorities: 2}, "shards": {Name: "q", Shards: 3}} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, q)
			f.sendMany("q", 200, bourse.Message{Delay: time.Hour})
			f.sendMany("q", 100, bourse.Message{Delay: time.Hour, Transient: true})
			even := f.selections("q", "header=even=true", "id=m0") // overlapping
			f.sendMany("q", 10, bourse.Message{Delay: time.Minute, Priority: 1})
			f.ok("POST /queues/q/promote"+even).has(t, `{"matched":150,"done":150,"complete":true}`)
			f.ok("GET /queues/q/summary?state=ready&header=even=true").has(t, `{"matched":150,"scanned":150}`)
			f.ok("POST /queues/q/cancel?id=m2&state=ready").has(t, `{"done":2}`)
			f.ok("POST /queues/q/cancel?limit=8"+even).has(t, `{"matched":8,"done":8,"skipped":0,"complete":false}`)
			f.ok("POST /queues/q/cancel"+even).has(t, `{"matched":150,"done":140,"skipped":10,"complete":true}`)
			f.ok("GET /queues/q").has(t, `{"queue.ready":0,"queue.delayed":160}`)
		})
	}
}

func TestSelectionNamesNoLaterMessage(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"}, bourse.Queue{Name: "other"})
	f.sendMany("q", 3, bourse.Message{})
	counted, none := f.selections("q", ""), f.selections("q", "id=x")
	f.ok("POST /queues/q/cancel"+none).has(t, `{"matched":0}`)
	f.ok(`POST /queues/q/cancel?all=true {"selections":[]}`).has(t, `{"matched":0}`)
	f.fails("invalid", "selections", `POST /queues/q/cancel?all=true {"selections":null}`)
	f.fails("invalid", "selections", "POST /queues/other/cancel"+counted)
	for _, wrong := range []string{"", "?", "_____________w", "AXE", strings.Split(counted, `"`)[3] + "AAAA"} {
		f.fails("invalid", "selections", `POST /queues/q/cancel {"selections":["`+wrong+`"]}`)
	}

	f.ok("DELETE /queues/q")
	f.ok("PUT /queues/q")
	f.sendMany("q", 3, bourse.Message{})
	f.ok("POST /queues/q/cancel"+counted).has(t, `{"done":0,"skipped":3}`)

	restarted := newFixture(t, bourse.Queue{Name: "q"}, bourse.Queue{Name: "other"}) // in memory, so its numbers begin again
	restarted.clock.Advance(time.Second)
	restarted.sendMany("q", 3, bourse.Message{})
	restarted.ok("POST /queues/q/cancel"+counted).has(t, `{"done":0,"skipped":3}`)
}

func TestReplayOfASelection(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"})
	f.send("q", bourse.Message{ID: "a"}, bourse.Message{ID: "b"}, bourse.Message{ID: "late"})
	f.kill("q", 2, "no")
	f.send(bourse.ParkingQueue, bourse.Message{ID: "never died"})
	counted := f.selections(bourse.ParkingQueue, "died=true")
	f.kill("q", 1, "no")
	f.ok("POST /queues/bourse.parked/cancel?id=a")
	f.ok("POST /queues/bourse.parked/replay"+counted).has(t, `{"matched":2,"done":1,"skipped":1,"complete":true}`)
	assert.Equal(t, "b", f.ids("q", ""))
	assert.Equal(t, "never died", f.ids(bourse.ParkingQueue, "died=false"))
}
