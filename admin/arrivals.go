package admin

import "github.com/boursemq/bourse"

// listArrivals serves Broker.Arrivals, with which a client tails a queue.
func (s *server) listArrivals(r *request) (any, error) {
	limit := r.number("limit", bourse.MaxArrivals, 0, bourse.MaxArrivals)
	preview := r.number("preview", listPreviewBytes, 0, bourse.MaxBodyBytes)
	if r.paramErr != nil {
		return nil, r.paramErr
	}
	var response messageResponse
	a, err := s.b.Arrivals(response.context(r), r.name, r.query.Get("after"), limit)
	list := []*messageJSON{}
	for _, m := range a.Messages {
		list = append(list, response.add(m, nil, s.clock.Now(), preview))
	}
	return response.finish(s, r, struct {
		Messages []*messageJSON `json:"messages"`
		Missed   uint64         `json:"missed"`
		Next     string         `json:"next"`
	}{list, a.Missed, a.Next}, err)
}
