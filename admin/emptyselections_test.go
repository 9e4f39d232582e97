package admin_test

// Goal: no route takes an empty filter for none, and so for all messages. Method: each action with each filter that has no value.

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

func TestEmptySelections(t *testing.T) {
	nearAndFar(t, func(t *testing.T, f *fixture) {
		f.sendMany("q", 2, bourse.Message{})
		f.kill("q", 2, "no")
		const shared = "state id kind header text group_id reason died_in waiting min_age_ms max_age_ms since until "
		for _, action := range []string{"replay", "cancel", "abort", "promote"} {
			for param := range strings.FieldsSeq(shared + "died limit") {
				f.fails("invalid", param, "POST /queues/dlq/"+action+"?"+param+"=")
			}
			for _, param := range []string{"routing_key", "note"} { // a message can have these empty, and these have not
				f.ok("POST /queues/dlq/"+action+"?"+param+"=").has(t, `{"matched":0}`)
			}
			f.ok("POST /queues/dlq/"+action+` {"selections":[]}`).has(t, `{"matched":0}`)
			f.fails("invalid", "selections", "POST /queues/dlq/"+action+` {"selections":null}`)
			for param := range strings.FieldsSeq(shared + "q queue seq error arg shard") {
				line := "GET /job-records?select=" + action + "&" + param + "="
				require.Contains(t, []int{400, 404}, f.serve(line).Code, line)
			}
		}
		for _, line := range []string{"POST /queues/dlq/purge?id=", `POST /queues/dlq/purge {"selections":[]}`, "POST /queues/-/purge?name="} {
			require.Contains(t, []int{400, 404}, f.serve(line).Code, line)
		}
		f.ok("POST /queues/dlq/replay").has(t, `{"done":2}`)
		f.ok("POST /queues/q/cancel?all=true&limit=1").has(t, `{"done":1}`)
		f.ok("POST /queues/q/purge").has(t, `{"purged":1}`)
	}, bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{RoutingKey: "dlq"}}, bourse.Queue{Name: "dlq"})
}
