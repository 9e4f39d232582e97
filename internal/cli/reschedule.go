package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/boursemq/bourse"
)

var rescheduleCommand = Command{
	Name: "reschedule",
	Args: "-delay TIME|-to DATE DIR QUEUE ID",
	Does: "moves a waiting job to another time",
	Flags: []Flag{
		{Name: "delay", Arg: "TIME", Default: time.Duration(0), Usage: "run it this long from now, such as 90s or 7d; 0: at once"},
		{Name: "to", Arg: "DATE", Default: "", Usage: "run it then, such as 2030-01-31T09:00:00+01:00; the zone is required"},
	},
	More:   "The job may be ready, delayed or waiting for a retry.\n",
	target: targetAPI,
	run:    reschedule,
}

func reschedule(c *call) error {
	delay := option[time.Duration](c, "delay")
	to := option[string](c, "to")
	if err := firstError(c.target(2, 2), checkRange("delay", delay, 0, bourse.MaxDelay)); err != nil {
		return err
	}
	if c.given("delay") == c.given("to") {
		return errors.New("pass either -delay or -to")
	}
	request := map[string]any{"delay_ms": json.Number(milliseconds(delay))}
	if c.given("to") {
		if _, err := time.Parse(time.RFC3339, to); err != nil {
			return fmt.Errorf("-to is %.60q, want a date with a time and a zone, such as 2030-01-31T09:00:00+01:00", to)
		}
		request = map[string]any{"deliver_at": to}
	}
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	queue, id := c.args[0], c.args[1]
	check := func(api *apiClient) (bool, error) {
		_, err := api.queue(queue)
		return true, err
	}
	return c.changing(check, func(api *apiClient) error {
		var moved struct{ Due string }
		err := api.call(http.MethodPost, "/queues/-/jobs/-/reschedule", ofJob(queue, id), body, &moved)
		if err != nil {
			return err
		}
		return c.report(map[string]string{"queue": queue, "message_id": id, "due": moved.Due}, "%s is due at %s", quoteName(id), moved.Due)
	})
}
