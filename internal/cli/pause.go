package cli

import "net/http"

var pauseCommand = Command{
	Name:   "pause",
	Args:   "DIR QUEUE",
	Does:   "pauses the deliveries of a queue; this survives restarts",
	More:   "For one message group of the queue, use bourse pause-group.\n",
	target: targetAPI,
	run:    pauseQueue,
}

var resumeCommand = Command{
	Name:   "resume",
	Args:   "DIR QUEUE",
	Does:   "resumes the deliveries of a paused queue",
	More:   "For one message group of the queue, use bourse resume-group.\n",
	target: targetAPI,
	run:    pauseQueue,
}

// pauseQueue runs bourse pause and bourse resume.
func pauseQueue(c *call) error {
	if err := c.target(1, 1); err != nil {
		return err
	}
	queue := c.args[0]
	check := func(api *apiClient) (bool, error) {
		_, err := api.queue(queue)
		return true, err
	}
	return c.changing(check, func(api *apiClient) error {
		if err := api.call(http.MethodPost, "/queues/-/"+c.name, ofQueue(queue, nil), nil, nil); err != nil {
			return err
		}
		return c.report(map[string]any{"queue": queue, "paused": c.name == "pause"}, "%s is %sd", quoteName(queue), c.name)
	})
}
