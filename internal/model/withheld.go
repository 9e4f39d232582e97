package model

import "github.com/boursemq/bourse/engine"

// Withheld replaces content that a caller may not see, since an empty value would pass for the real one. It is not JSON, so no handler can
// decode it as its arguments or as a result. Clients keep and return it, so it must not change.
const Withheld = "(withheld by bourse)"

// Withhold replaces a text by Withheld, unless there is none.
func Withhold(text *string) {
	if *text != "" {
		*text = Withheld
	}
}

// Withhold replaces what p quotes from messages.
func (p *JobProblem) Withhold() {
	Withhold(&p.Job)
	Withhold(&p.Group)
	if p.Reason != ProblemOptionIgnored { // that detail only names an option and a setting
		Withhold(&p.Detail)
	}
}

// WithheldHeader marks the withheld message of a schedule, and holds the name of that schedule.
const WithheldHeader = "bourse.withheld"

// WithheldMessage returns what stands for the message of d. It keeps only the target.
func (d *Schedule) WithheldMessage() Message {
	return Message{
		Exchange: d.Message.Exchange, RoutingKey: d.Message.RoutingKey,
		Headers: map[string]any{WithheldHeader: d.Name}, Body: []byte(Withheld),
	}
}

// HasWithheldBody reports whether publishing m would run a job without its arguments.
func (m *Message) HasWithheldBody() bool { return string(m.Body) == Withheld }

// CheckToStore is Check, but also refuses a withheld message. A client may send one alone, so that its server restores it.
func (m *Message) CheckToStore(maxBodyBytes int, clock WallClock) error {
	if m.HasWithheldBody() {
		return WithheldError("Message")
	}
	return m.Check(maxBodyBytes, clock)
}

// HasWithheldMessage reports whether the message of d comes from WithheldMessage, even if it was edited since.
func (d *Schedule) HasWithheldMessage() bool {
	return d.Message.HasWithheldBody() || d.Message.Headers[WithheldHeader] != nil
}

// WithheldError refuses the withheld message in a field.
func WithheldError(field string) error {
	return engine.Invalid(field, "stands for the withheld message of a schedule, and is valid only unchanged and for that schedule; "+
		"set the whole message, or read the schedule with the permission for its queue")
}
