package route

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// validateCriteria checks the criteria of a binding like the headers of a message. A value may also be nil, for a header that only has to
// be present.
func validateCriteria(field string, h map[string]any) *engine.InvalidError {
	if err := ValidateHeaderSet(field, h, true); err != nil {
		return err
	}
	if v, ok := h[matchHeader]; ok {
		if _, ok := parseMatchMode(v); !ok {
			return engine.Invalid(field, "%s is %v (%T), want all, any, all-with-x or any-with-x", matchHeader, v, v)
		}
	}
	return nil
}

// ValidateHeaderSet checks the headers of a message: at most MaxHeaders, of MaxHeaderBytes encoded. Names have 1 to MaxNameBytes bytes, as
// any name. Values are of the types string, bool, every integer type but uintptr, float32, float64, time.Time and []byte; with criteria
// they may also be nil. The error names field and header. Equal headers always give the same error.
func ValidateHeaderSet(field string, h map[string]any, criteria bool) *engine.InvalidError {
	if len(h) == 0 {
		return nil
	}
	if len(h) > MaxHeaders {
		return engine.Invalid(field, "has %d headers, the limit is %d", len(h), MaxHeaders)
	}
	size := 1 + wire.UvarintLen(uint64(len(h)))
	var buf [MaxHeaders]string
	for _, name := range sortedNames(buf[:0], h) {
		if err := ValidateName(field, name); err != nil {
			return engine.Invalid(field, "the name of header %q %s", name, err.Reason)
		}
		v := h[name]
		n, ok := headerValueSize(v)
		switch {
		case !ok:
			return engine.Invalid(field, "header %q is a %T, which is not a supported type", name, v)
		case v == nil && !criteria:
			return engine.Invalid(field, "header %q is nil", name)
		}
		size += wire.UvarintLen(uint64(len(name))) + len(name) + n
	}
	if size > MaxHeaderBytes {
		return engine.Invalid(field, "takes %d bytes encoded, the limit is %d", size, MaxHeaderBytes)
	}
	return nil
}

// HeaderValueBytes returns how many bytes the values of h take, encoded.
func HeaderValueBytes(h map[string]any) (size int) {
	if len(h) == 0 {
		return 0
	}
	var buf [MaxHeaders]string
	for _, name := range sortedNames(buf[:0], h) {
		n, _ := headerValueSize(h[name])
		size += n
	}
	return size
}
