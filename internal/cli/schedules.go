package cli

import (
	"net/http"
	"net/url"
	"strings"
)

var pauseScheduleCommand = Command{
	Name:   "pause-schedule",
	Args:   "DIR SCHEDULE",
	Does:   "stops the runs of a schedule; this survives restarts and deploys",
	More:   "bourse stats lists the schedules.\n",
	target: targetAPI,
	run:    pauseSchedule,
}

var resumeScheduleCommand = Command{
	Name:   "resume-schedule",
	Args:   "DIR SCHEDULE",
	Does:   "continues a paused schedule at its next time",
	More:   "The runs of the pause are not made up for.\n",
	target: targetAPI,
	run:    pauseSchedule,
}

var runScheduleCommand = Command{
	Name:   "run-schedule",
	Args:   "DIR SCHEDULE",
	Does:   "publishes the message of a schedule now",
	More:   "It does so even if the schedule is paused, or its last job is unfinished. The next scheduled run keeps its time.\n",
	target: targetAPI,
	run:    runSchedule,
}

// pauseSchedule runs bourse pause-schedule and bourse resume-schedule.
func pauseSchedule(c *call) error {
	verb := strings.TrimSuffix(c.name, "-schedule")
	return c.controlSchedule(verb, nil, func(name string) error {
		return c.report(map[string]any{"schedule": name, "paused": verb == "pause"}, "schedule %s is %sd", quoteName(name), verb)
	})
}

func runSchedule(c *call) error {
	var job struct {
		ID string `json:"message_id"`
	}
	return c.controlSchedule("run", &job, func(name string) error {
		return c.report(map[string]string{"schedule": name, "message_id": job.ID}, "published %s", quoteName(job.ID))
	})
}

// controlSchedule sends an action for the schedule in the arguments, decodes the response into result, and calls report.
func (c *call) controlSchedule(action string, result any, report func(name string) error) error {
	if err := c.target(1, 1); err != nil {
		return err
	}
	name := c.args[0]
	query := url.Values{"name": {name}}
	check := func(api *apiClient) (bool, error) { return true, api.get("/schedules/-", query, new(struct{})) }
	return c.changing(check, func(api *apiClient) error {
		err := api.call(http.MethodPost, "/schedules/-/"+action, query, nil, result)
		if err != nil {
			return err
		}
		return report(name)
	})
}
