package definitions

import (
	"bytes"
	"encoding/binary"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/boursemq/bourse/admin/internal/jsonc"
)

// toUTF8 returns text as UTF-8 without a byte order mark. Notepad may add such a mark, and PowerShell redirects to UTF-16.
func toUTF8(text []byte) ([]byte, error) {
	begins := func(s string) bool { return bytes.HasPrefix(text, []byte(s)) }
	var order binary.ByteOrder
	switch {
	case begins("\xff\xfe\x00\x00"), begins("\x00\x00"), begins("{\x00\x00\x00"):
		return nil, invalid("definitions", "are in UTF-32, or not text: save them as UTF-8")
	case begins("\x1f\x8b"), begins("PK\x03\x04"):
		return nil, invalid("definitions", "are compressed: unpack them first")
	case begins("\x83"):
		return nil, invalid("definitions", "are in Erlang term format: export them with --format=json")
	case begins("\xff\xfe"), len(text) > 1 && text[1] == 0:
		order = binary.LittleEndian
	case begins("\xfe\xff"), begins("\x00"):
		order = binary.BigEndian
	}
	if order != nil {
		out := make([]byte, 0, len(text)/2)
		for ; len(text) > 0; text = text[2:] {
			if len(text) == 1 {
				return nil, invalid("definitions", "are in UTF-16 and end in the middle of a character")
			}
			r := rune(order.Uint16(text))
			if utf16.IsSurrogate(r) {
				text = text[2:]
				if len(text) > 1 {
					r = utf16.DecodeRune(r, rune(order.Uint16(text)))
				}
				if r <= 0xffff {
					return nil, invalid("definitions", "are in UTF-16 and have half a character: %s", jsonc.Place(out, len(out)))
				}
			}
			out = utf8.AppendRune(out, r)
		}
		text = out
	}
	text = bytes.TrimPrefix(text, []byte("\ufeff"))
	for i := 0; i < len(text); {
		r, n := utf8.DecodeRune(text[i:])
		if r == utf8.RuneError && n == 1 {
			return nil, invalid("definitions", "are not UTF-8, but perhaps Windows-1252: %s: save them as UTF-8",
				jsonc.Place(text, i))
		}
		i += n
	}
	if len(bytes.TrimSpace(text)) == 0 {
		return nil, invalid("definitions", "are empty")
	}
	return text, nil
}
