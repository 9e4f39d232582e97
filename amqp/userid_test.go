package amqp

// Goal: the other servers find every user-id that an AMQP consumer would get. Method: compare package amqpprop with the decoder, for all
// combinations of properties and for all their prefixes.

import (
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpprop"
)

func TestOtherServersFindTheUserID(t *testing.T) {
	compare := func(stored []byte) {
		var want frame.Properties
		storedProperties(&bourse.Message{Properties: stored}, &want)
		user, found := amqpprop.User(stored)
		if user != string(want[frame.UserID]) || found != (want[frame.UserID] != nil) {
			t.Fatalf("%q: found %v, %q; consumers get %q", stored, found, user, want[frame.UserID])
		}
	}
	var all frame.Properties
	for i := range all {
		all[i] = []byte("abcdefghijklmn")[:i+1]
	}
	all[frame.Headers] = table("k", "v")
	for set := range 1 << len(all) {
		var p frame.Properties
		for i := range p {
			if set&(1<<i) != 0 {
				p[i] = all[i]
			}
		}
		compare(p.Append([]byte{fromClient}))
	}
	for version := range 256 {
		stored := append(all.Append([]byte{byte(version)}), "trailing"...)
		for n := range len(stored) {
			compare(stored[:n])
		}
	}
}
