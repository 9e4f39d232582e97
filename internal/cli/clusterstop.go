package cli

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// stopPoll is the longest wait of one request. The node keeps its place in the line from one request to the next.
const stopPoll = 10 * time.Second

// stopMargin is how long before the end of -wait the node stops waiting, so that its reason arrives in time.
const stopMargin = time.Second

// stopResult is the output of reserve-stop. The answer of POST /cluster/reserve-stop has the same fields, apart from Reason.
type stopResult struct {
	OK       bool    `json:"ok"`
	For      float64 `json:"for_ms,omitempty"`
	Needless string  `json:"needless,omitempty"`
	Reason   string  `json:"reason,omitempty"`
}

// reserveStop runs bourse cluster reserve-stop.
func (c *call) reserveStop(wait, lasts time.Duration) error {
	switch {
	case c.given("probe"):
		return errors.New("-probe does not go with reserve-stop")
	case c.dials(): // the reservation would be for this process
		return errors.New("reserve-stop needs the HTTP API of the node that is to stop, as in -at http://HOST:PORT")
	}
	if err := firstError(c.operands(1, 1), checkRange("for", lasts, 5*time.Second, time.Hour)); err != nil {
		return err
	}
	end := time.Now().Add(wait)
	return c.within(wait, func(api *apiClient) error {
		if !c.given("timeout") { // a request that hangs is then repeated within -wait
			api.timeout = min(wait, stopPoll) + stopPoll
		}
		result, err := c.askToStop(api, end, lasts)
		if why := whyNoReservations(err); why != "" {
			c.note("nothing is reserved, and the probe safe-to-stop decides instead (%s)", why)
			return c.probe(api, "safe-to-stop", max(0, time.Until(end)))
		}
		if err != nil {
			return err
		}
		if !result.OK {
			c.status = exitUnhealthy
		}
		reserved := fmt.Sprintf("safe to stop, and reserved for %v", (time.Duration(result.For) * time.Millisecond).Round(time.Second))
		if result.Needless != "" {
			reserved = "safe to stop: " + result.Needless
		}
		return c.report(result, "%s", cmp.Or(result.Reason, reserved))
	})
}

// whyNoReservations returns the reason if err says that the node cannot reserve any stop, and otherwise "".
func whyNoReservations(err error) string {
	if refused, ok := errors.AsType[*apiError](err); ok && refused.Type == "invalid" && refused.Field == "cluster" {
		return refused.Message
	}
	return ""
}

// askToStop repeats the request until it is granted, waiting cannot help, or the time is over.
func (c *call) askToStop(api *apiClient, end time.Time, lasts time.Duration) (result stopResult, _ error) {
	body := fmt.Appendf(nil, `{"for_ms":%d}`, lasts.Milliseconds())
	_, err := c.until(time.Until(end), func() (done bool, _ error) {
		poll := min(max(0, time.Until(end)-stopMargin), stopPoll)
		if api.timeout > 0 {
			poll = min(poll, api.timeout/2)
		}
		before := result
		result = stopResult{}
		query := url.Values{"wait_ms": {strconv.FormatInt(poll.Milliseconds(), 10)}}
		err := api.call(http.MethodPost, "/cluster/reserve-stop", query, body, &result)
		if err != nil && c.ctx.Err() != nil && before.Reason != "" { // the time has run out during this request, so the last answer counts
			result = before
			return false, nil
		}
		refused, ok := errors.AsType[*apiError](err)
		if ok && slices.Contains([]string{"unhealthy", "unsafe_change", "no_quorum"}, refused.Type) {
			result.Reason = refused.Message
			return refused.Type != "unhealthy", nil
		}
		if ok && refused.Type == "closed" {
			result = stopResult{OK: true, Needless: refused.Message}
			return true, nil
		}
		if err == nil && !result.OK {
			err = api.foreign(api.where + " answers with other JSON")
		}
		return err == nil, err
	})
	if errors.Is(err, errUnreachable) {
		return stopResult{Reason: withoutLogins(err.Error())}, nil
	}
	return result, err
}

// printStops lists the members that hold a reservation, or wait for one.
func (c *call) printStops(v clusterView) error {
	var all []string
	for _, m := range v.Members {
		switch m.Stop {
		case "reserved":
			all = append(all, "node "+m.name()+" has reserved a stop")
		case "waiting":
			all = append(all, "node "+m.name()+" waits for its turn to stop")
		}
	}
	if all == nil {
		return nil
	}
	return c.printLine("%s", strings.Join(all, "; "))
}
