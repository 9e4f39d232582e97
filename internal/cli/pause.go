package cli

import "net/http"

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
