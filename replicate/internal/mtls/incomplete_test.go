package mtls

import (
	"os"
	"testing"
)

// Package pem skips a block that is cut off, so such a file would pass for one without that certificate.
func TestIncompleteFileChangesNothing(t *testing.T) {
	ca := newCA()
	n := newNode(t, ca.issue(nil), ca)
	before := n.current()
	for _, name := range []string{n.opts.CAFile, n.opts.CertFile} {
		whole := must(os.ReadFile(name))
		if err := os.WriteFile(name, append(whole, whole[:100]...), 0o600); err != nil {
			t.Fatal(err)
		}
		now := n.current()
		says(t, name, now.ignored, "incomplete PEM block")
		if now.roots != before.roots || now.own != before.own {
			t.Errorf("%s is in use", name)
		}
	}
}
