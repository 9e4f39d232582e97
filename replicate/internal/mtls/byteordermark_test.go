package mtls

import (
	"os"
	"slices"
	"testing"
)

const byteOrderMark = "\ufeff"

// An editor on Windows begins a file with a byte order mark, behind which package pem would miss the first certificate in it.
func TestFilesWithAByteOrderMark(t *testing.T) {
	ca := newCA()
	a, b := newNode(t, ca.issue(nil), ca), newNode(t, ca.issue(nil), ca)
	a.install(ca.issue(nil), ca, newCA())
	for _, name := range []string{a.opts.CAFile, a.opts.CertFile, a.opts.KeyFile} {
		must(0, os.WriteFile(name, slices.Concat([]byte(byteOrderMark), must(os.ReadFile(name))), 0o600))
	}
	says(t, "the files", a.Report().Ignored, "")
	r := connect(t, a, b)
	says(t, "the client", r.clientErr, "")
	says(t, "the server", r.serverErr, "")
}
