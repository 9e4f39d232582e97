package cli

import (
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/boursemq/bourse/admin"
)

const filterHelp = `Filters; a message must match all of them:
  -state STATE           ready, delayed, unacked or dying; several: any of them. Dead letters are ready in their queue
  -waiting WHY           retrying (after a failure), scheduled (delayed, never delivered), released (delayed by a
                         consumer, without a failure) or suspended (a durable job); several: any of them
  -id ID                 its id; several: any of them
  -kind KIND             a job of this kind; several: any of them
  -header NAME[=VALUE]   it has this header; several: all of them
  -text TEXT             in its body, id, routing key, header values, last error or dead-letter notes; case is ignored, and
                         JSON escapes are decoded
  -older TIME, -newer TIME  its time in the queue, such as 90s, 48h or 7d
  -key KEY, -group GROUP    its routing key, its group
  -reason REASON         why it was last dead-lettered: rejected, delivery_limit, expired, maxlen, cycle or unroutable
  -died-in QUEUE         the queue from which it was last dead-lettered
  -until MARK            it was already in the queue at the -dry-run that printed MARK
`

// filterFlags defines the options that select messages. Parsing them fills the returned query.
func (c *call) filterFlags() url.Values {
	query := url.Values{}
	for option, parameter := range map[string]string{
		"state": "state", "id": "id", "header": "header", "text": "text", "key": "routing_key", "group": "group_id", "reason": "reason",
		"died-in": "died_in", "older": "min_age_ms", "newer": "max_age_ms", "waiting": "waiting", "until": "until", "kind": "kind",
	} {
		c.flags.Func(option, "", func(value string) error {
			if value == "" { // probably an unset shell variable
				return errors.New("it is empty")
			}
			if strings.HasSuffix(parameter, "_ms") {
				d, err := admin.ParseDuration(value)
				if err != nil || d <= 0 {
					return errors.New("want a positive duration such as 90s, 48h or 7d")
				}
				value = milliseconds(d)
			}
			query.Add(parameter, value)
			return nil
		})
	}
	return query
}

// oneBySeq validates -seq, and returns the API path of the message that it selects, or "" without -seq.
func (c *call) oneBySeq(seq uint64, filter url.Values) (path string, err error) {
	switch {
	case !c.given("seq"):
		return "", nil
	case seq == 0 || len(filter) > 0:
		return "", errors.New("-seq needs a sequence number of at least 1, and cannot be combined with a filter")
	}
	return fmt.Sprintf("/queues/-/messages/%d", seq), nil
}
