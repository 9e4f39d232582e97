package offsite

// role is what a broker is to its bucket.
type role uint32

const (
	owner       role = iota
	handingOver      // another broker has asked for the bucket, and the running jobs get their grace
	standby          // another broker owns the bucket, or has asked for it
	vacant           // this broker has been replaced, and nobody owns the bucket any more
	cutOff           // an owner whose lease has lapsed, or whose uploads are late; the only role that a broker returns from
)

// rights is what a role allows.
type rights struct {
	confirms   bool // an owner whose lease has lapsed waits for its renewal first
	startsJobs bool
	live       bool
	notReady   string // why it is not ready; empty if it is
}

var rightsOf = [...]rights{
	owner:       {confirms: true, startsJobs: true, live: true},
	handingOver: {confirms: true, live: true},
	cutOff: {
		confirms: true, live: true,
		notReady: "confirms have waited for the bucket, or its lease cannot be renewed: check the store and the network",
	},
	standby: {live: true, notReady: "another broker has taken over the bucket; this one is a standby, and asks for a restart if that one ends"},
	vacant:  {notReady: "another broker has taken over the bucket, and has ended since; restart this process to take it back"},
}
