package main

import (
	"bytes"
	"encoding/json"
	"flag"
	"os"
	"testing"
)

var update = flag.Bool("update", false, "rewrite testdata/commands.json")

// The manual's reference is generated in the root module, which cannot import this program. It reads testdata/commands.json.
func TestReferenceIsCurrent(t *testing.T) {
	const file = "testdata/commands.json"
	want, err := json.MarshalIndent(program.Reference(), "", "\t")
	must(t, err)
	want = append(want, '\n')
	if *update {
		must(t, os.WriteFile(file, want, 0o644))
	}
	got, err := os.ReadFile(file)
	must(t, err)
	if !bytes.Equal(got, want) {
		t.Errorf("%s is stale: run this test with -update, and generate the reference again", file)
	}
}

func TestEveryCommandIsComplete(t *testing.T) {
	for _, c := range program.Commands {
		if c.Does == "" || c.Run == nil {
			t.Errorf("%s needs Does and Run", c.Name)
		}
		for _, f := range c.Flags {
			if _, isBool := f.Default.(bool); f.Usage == "" || isBool != (f.Arg == "") {
				t.Errorf("-%s of %s needs Usage, and Arg unless it is a bool", f.Name, c.Name)
			}
		}
	}
}
