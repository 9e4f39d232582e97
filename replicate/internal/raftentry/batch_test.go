package raftentry

import (
	"encoding/hex"
	"strings"
	"testing"
)

// All releases must agree on these bytes.
func TestEncodings(t *testing.T) {
	const noAttemptOrCommands = " 00000000 00000000 "
	batch := make([]byte, HeaderBytes)
	PutHeader(batch, Header{Kind: KindStreamed, Epoch: StreamBit | 1, Seq: 2, Attempt: 3, Commands: 4})
	for name, c := range map[string]struct {
		entry     []byte
		want      string
		relayable bool
	}{
		"batch":        {batch, "01 04 0100000000000080 0200000000000000 03000000 04000000", true},
		"open epoch":   {OpenEpoch(5), "01 01 0500000000000000 0000000000000000" + noAttemptOrCommands, false},
		"begin stream": {BeginStream(6, 7, 8), "01 03 0600000000000000 0700000000000000" + noAttemptOrCommands + "0800000000000000", true},
		"forget":       {ForgetStream(9), "01 06 0000000000000000 0000000000000000" + noAttemptOrCommands + "0900000000000000", false},
		"note": {
			Note{Verb: NoteOffer, Term: 1, Call: 3, Node: 4}.Encode(),
			"01 01 0000000000000000 0100000000000000" + noAttemptOrCommands + "02 0300000000000000 0400000000000000", false,
		},
	} {
		if got := hex.EncodeToString(c.entry); got != strings.ReplaceAll(c.want, " ", "") {
			t.Errorf("%s is encoded as %s, want %s", name, got, c.want)
		}
		if Relayable(c.entry) != c.relayable || Relayable(c.entry[:len(c.entry)-1]) {
			t.Errorf("%s: Relayable is wrong for the entry, or accepts it truncated", name)
		}
		if _, isNote := NoteOf(ParseHeader(c.entry), c.entry); isNote != (name == "note") {
			t.Errorf("%s is a note: %v", name, isNote)
		}
	}
}

func TestRefsLocateCommands(t *testing.T) {
	entry := append(Bare(KindCommands), "\x03\x00\x00\x00one\x05\x00\x00\x00other"...)
	commands := Commands(nil, entry, Header{Commands: 2}, 1<<39, 10)
	for i, want := range []string{"one", "other"} {
		c := commands[i]
		index, offset := SplitRef(c.Ref)
		located := strings.HasPrefix(string(entry[offset:]), want) && index == 1<<39 && RefAt(index, offset) == c.Ref
		if string(c.Cmd) != want || c.Index != uint64(10+i) || !located {
			t.Errorf("command %d is %q, in entry %d at offset %d", c.Index, c.Cmd, index, offset)
		}
	}
}
