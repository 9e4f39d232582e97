package amqp

import (
	"bytes"
	"strconv"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
)

// groupOf returns the GroupID for a value of the header bourse.group. False means that the value has no suitable type.
func groupOf(v frame.Value) (string, bool) {
	if n, isInt := v.Int(); isInt {
		return strconv.FormatInt(n, 10), true
	}
	if v.Type == 'S' || v.Type == 'x' || v.Type == 'V' {
		return escape(string(v.Data)), true
	}
	return "", false
}

// setGroup applies the header bourse.group of a publish. If it occurs twice, the first one counts.
func setGroup(m *bourse.Message, headers frame.Table) error {
	v, _ := headers.Get(bourse.GroupHeader)
	group, ok := groupOf(v)
	if !ok || len(group) > bourse.MaxNameBytes {
		return refuse(preconditionFailed, "invalid message: the header %s is not an integer, or a string of at most %d bytes",
			bourse.GroupHeader, bourse.MaxNameBytes)
	}
	m.GroupID = group
	return nil
}

// mergeGroup makes the header bourse.group agree with the GroupID of a delivery, and reports whether it had to change p.
func mergeGroup(p *frame.Properties, group string) bool {
	if group == "" && !bytes.Contains(p[frame.Headers], []byte(bourse.GroupHeader)) {
		return false
	}
	v, _ := frame.Table(p[frame.Headers]).Get(bourse.GroupHeader)
	if published, _ := groupOf(v); published == group {
		return false
	}
	headers := without(p[frame.Headers], bourse.GroupHeader)
	if group != "" {
		headers = headers.With(bourse.GroupHeader, nameValue(group))
	}
	p[frame.Headers] = headers
	return true
}
