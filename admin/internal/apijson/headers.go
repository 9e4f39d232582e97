package apijson

import (
	"encoding/base64"
	"encoding/json"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/boursemq/bourse/admin/internal/apierror"
)

// maxExactJSON is the highest integer that every JSON parser represents exactly.
const maxExactJSON = 1<<53 - 1

// EncodeHeaders returns headers as JSON values, together with the types that those values do not reveal.
func EncodeHeaders(all map[string]any) (values map[string]any, types map[string]string) {
	if len(all) == 0 {
		return nil, nil
	}
	values = make(map[string]any, len(all))
	for name, value := range all {
		var kind string
		values[name], kind = EncodeHeader(value)
		if kind != "" {
			if types == nil {
				types = map[string]string{}
			}
			types[name] = kind
		}
	}
	return values, types
}

// EncodeHeader returns the JSON value of one header, and its type if the value does not reveal it.
func EncodeHeader(value any) (shown any, kind string) {
	switch v := value.(type) {
	case []byte:
		return base64.StdEncoding.EncodeToString(v), "bytes"
	case string:
		if !utf8.ValidString(v) {
			return base64.StdEncoding.EncodeToString([]byte(v)), "string"
		}
	case time.Time:
		return v.UTC().Format(time.RFC3339Nano), "time"
	case int64:
		if v > maxExactJSON || v < -maxExactJSON {
			return strconv.FormatInt(v, 10), "integer"
		}
	case uint64:
		return strconv.FormatUint(v, 10), "integer"
	case float64:
		if math.IsNaN(v) || math.IsInf(v, 0) {
			return strconv.FormatFloat(v, 'g', -1, 64), "float"
		}
		if v == math.Trunc(v) {
			return v, "float"
		}
	}
	return value, ""
}

// DecodeHeaders is the inverse of EncodeHeaders. Numbers are json.Numbers.
func DecodeHeaders(values map[string]any, types map[string]string) (map[string]any, error) {
	for _, name := range slices.Sorted(maps.Keys(types)) {
		if _, ok := values[name]; !ok {
			return nil, apierror.Invalid("header_types", "has %.255q, which is not in headers", name)
		}
	}
	if len(values) == 0 {
		return nil, nil
	}
	all := make(map[string]any, len(values))
	for _, name := range slices.Sorted(maps.Keys(values)) {
		var err error
		all[name], err = decodeHeader(name, values[name], types[name])
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

func decodeHeader(name string, value any, kind string) (v any, err error) {
	var text string
	switch given := value.(type) {
	case string:
		text = given
	case json.Number:
		text = given.String()
		if kind == "" && strings.ContainsAny(text, ".eE") {
			kind = "float"
		} else if kind == "" {
			kind = "integer"
		} else if kind == "bytes" || kind == "string" {
			return nil, apierror.Invalid("headers", "header %.255q is a number, but its type %s wants a string in Base64", name, kind)
		}
	default: // true, false or null
		text = "?" // This is invalid for every type.
	}
	switch kind {
	case "":
		return value, nil
	case "bytes", "string":
		var b []byte
		b, err = base64.StdEncoding.DecodeString(text)
		if kind == "string" {
			v = string(b)
		} else {
			v = b
		}
	case "time":
		v, err = parseTime(text)
	case "float":
		v, err = parseExactFloat(text)
	case "integer":
		v, err = strconv.ParseInt(text, 10, 64)
		if err != nil {
			v, err = strconv.ParseUint(text, 10, 64)
		}
	default:
		return nil, apierror.Invalid("header_types", "header %.255q has the type %.40q, want bytes, string, time, float or integer",
			name, kind)
	}
	if err != nil {
		return nil, apierror.Invalid("headers", "header %.255q does not fit the type %s: %.200v", name, kind, err)
	}
	return v, nil
}
