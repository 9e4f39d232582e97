package apijson

import "github.com/boursemq/bourse"

// GroupLimits is the JSON form of a bourse.GroupLimits.
type GroupLimits struct {
	Concurrency int       `json:"concurrency,omitempty"`
	Rate        *rateJSON `json:"rate,omitempty"`
}

// EncodeGroupLimits returns the JSON form of l, or nil for a group without limits of its own.
func EncodeGroupLimits(l bourse.GroupLimits) *GroupLimits {
	if l == (bourse.GroupLimits{}) {
		return nil
	}
	return &GroupLimits{Concurrency: l.Concurrency, Rate: rateToJSON(l.Rate)}
}

// Limits is the inverse of EncodeGroupLimits.
func (j *GroupLimits) Limits() bourse.GroupLimits {
	return bourse.GroupLimits{Concurrency: j.Concurrency, Rate: j.Rate.rate()}
}
