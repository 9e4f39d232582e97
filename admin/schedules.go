package admin

import (
	"cmp"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/admin/internal/apijson"
	"github.com/boursemq/bourse/internal/model"
)

type scheduleJSON struct {
	Name       string               `json:"name"`
	Settings   scheduleSettingsJSON `json:"settings"`
	Next       apijson.Time         `json:"next,omitzero"`
	Last       apijson.Time         `json:"last,omitzero"`
	Fired      uint64               `json:"fired"`
	Skipped    uint64               `json:"skipped"`
	Unroutable uint64               `json:"unroutable"`
	Waiting    string               `json:"waiting,omitempty"`
	NoRoute    string               `json:"no_route,omitempty"`
	Held       bool                 `json:"held,omitempty"`
	Paused     bool                 `json:"paused,omitempty"`
	Missed     apijson.Time         `json:"missed,omitzero"`
}

type scheduleSettingsJSON struct {
	Cron     string         `json:"cron,omitempty"`
	Every    apijson.Millis `json:"every_ms,omitempty"`
	TimeZone string         `json:"time_zone,omitempty"`
	CatchUp  string         `json:"catch_up"`
	Message  publishJSON    `json:"message"`

	SkipIfUnfinished bool `json:"skip_if_unfinished,omitempty"`
}

// catchUpsInJSON has the names of the policies, from bourse.CatchUpOne on.
var catchUpsInJSON = []string{"one", "all", "skip"}

func scheduleSettingsToJSON(d bourse.Schedule) scheduleSettingsJSON {
	return scheduleSettingsJSON{
		d.Cron, apijson.Millis(d.Every), d.TimeZone, d.CatchUp.String(), publishToJSON(&d.Message), d.SkipIfUnfinished,
	}
}

// schedulesToJSON returns the schedules that keep accepts, with their figures.
func (s *server) schedulesToJSON(r *request, keep func(bourse.Schedule) bool) ([]scheduleJSON, error) {
	snap, err := s.history.current(r.read)
	if err != nil {
		return nil, err
	}
	figures := map[string]bourse.ScheduleStats{}
	for _, f := range snap.stats.Schedules {
		figures[f.Name] = f
	}
	list := []scheduleJSON{}
	for _, d := range declaredOf(r.read, keep) {
		f := figures[d.Name]
		list = append(list, scheduleJSON{
			d.Name, scheduleSettingsToJSON(d), apijson.Time(f.Next), apijson.Time(f.Last), f.Fired, f.Skipped, f.Unroutable, f.Waiting,
			f.NoRoute, f.Held, f.Paused, apijson.Time(f.Missed),
		})
	}
	return list, nil
}

func (s *server) listSchedules(r *request) (any, error) {
	list, err := s.schedulesToJSON(r, func(bourse.Schedule) bool { return true })
	for i := range list {
		m := &list[i].Settings.Message
		if viewOf(r.Request).Reads != nil {
			marked := (&model.Schedule{Name: list[i].Name}).WithheldMessage()
			*m = publishToJSON(&bourse.Message{Exchange: m.Exchange, RoutingKey: m.RoutingKey, Headers: marked.Headers, Body: marked.Body})
		}
		if m.Headers[model.WithheldHeader] != nil {
			continue
		}
		// The bodies are left out, because a thousand schedules may have 64 MiB of them.
		m.Body = nil
		m.BodyBase64 = nil
		m.Properties = ""
	}
	return struct {
		Now       apijson.Time   `json:"now"`
		Schedules []scheduleJSON `json:"schedules"`
	}{apijson.Time(s.clock.Now()), list}, err
}

func (s *server) schedule(r *request) (scheduleJSON, error) {
	if found, err := s.schedulesToJSON(r, func(d bourse.Schedule) bool { return d.Name == r.name }); err != nil {
		return scheduleJSON{}, err
	} else if len(found) > 0 {
		return found[0], nil
	}
	return scheduleJSON{}, apierror.New("not_found", "there is no schedule %.255q", r.name)
}

func (s *server) getSchedule(r *request) (any, error) { return s.schedule(r) }

func (s *server) putSchedule(r *request) (any, error) {
	var j scheduleSettingsJSON
	got, err := r.decodeBody(maxRequestBytes, &j)
	err = cmp.Or(err, j.Message.refuseNullBody(got.Nulls, "message."))
	if err != nil {
		return nil, err
	}
	var catchUp bourse.CatchUp
	if j.CatchUp != "" {
		i, err := apijson.IndexOfName("catch_up", j.CatchUp, catchUpsInJSON)
		if err != nil {
			return nil, err
		}
		catchUp = bourse.CatchUpOne + bourse.CatchUp(i)
	}
	m, err := j.Message.message()
	if err != nil {
		e := apierror.From(err)
		e.Field = "message." + e.Field
		e.Message = "message." + e.Message
		return nil, e
	}
	if err := s.checkUserID(&m); err != nil {
		return nil, err
	}
	d := bourse.Schedule{
		Name: r.name, Cron: j.Cron, Every: time.Duration(j.Every), TimeZone: j.TimeZone, CatchUp: catchUp, Message: m,
		SkipIfUnfinished: j.SkipIfUnfinished,
	}
	err = s.b.Declare(r.ctx, d)
	s.history.invalidate()
	have, missing := s.schedule(r)
	if err != nil {
		return nil, withDifferences(err, have.Settings, scheduleSettingsToJSON(d))
	}
	return have, missing
}

func (s *server) deleteSchedule(r *request) (any, error) {
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	return nil, s.b.Delete(r.ctx, bourse.Schedule{Name: r.name})
}

func (s *server) pauseSchedule(r *request) (any, error) {
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	return nil, s.b.PauseSchedule(r.ctx, r.name)
}

func (s *server) resumeSchedule(r *request) (any, error) {
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	return nil, s.b.ResumeSchedule(r.ctx, r.name)
}

func (s *server) runSchedule(r *request) (any, error) {
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	id, err := s.b.RunSchedule(r.ctx, r.name)
	return struct {
		MessageID string `json:"message_id"`
	}{id}, err
}
