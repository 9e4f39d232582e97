// Package program stands for a package of an application that sets up logging in its init function. Its import path lies between those of
// stdlog and capnslog, which is the hardest case.
package program

import (
	"bytes"
	"log"
	"log/slog"
	_ "net" // so that it is initialized late
)

// Output receives the records.
var Output bytes.Buffer

func init() {
	slog.SetDefault(slog.New(slog.NewJSONHandler(&Output, nil)))
	log.SetPrefix("app: ")
}
