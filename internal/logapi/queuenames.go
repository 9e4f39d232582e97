package logapi

import (
	"fmt"
	"strings"
)

// QueueLister serves the messages that name queues. Its methods return sorted names, and may be called at any time.
type QueueLister interface {
	// QueuesIn returns the queues in some Raft groups.
	QueuesIn(groups []uint64) []string
	// QueuesAbove returns the queues whose Queue.Replicas is above a number.
	QueuesAbove(replicas int) []string
}

// maxListedQueues limits the names in a result of ListQueues.
const maxListedQueues = 3

// ListQueues names queues in a message, as in: queues "a", "b", "c" and 2 more. The result is short and printable, whatever the names.
func ListQueues(names []string) string {
	var quoted []string
	for _, name := range names[:min(len(names), maxListedQueues)] {
		quoted = append(quoted, fmt.Sprintf("%+.20q", name))
	}
	switch more := len(names) - len(quoted); {
	case len(names) == 0:
		return "no queue"
	case len(names) == 1:
		return "queue " + quoted[0]
	case more > 0:
		return fmt.Sprintf("queues %s and %d more", strings.Join(quoted, ", "), more)
	}
	return "queues " + strings.Join(quoted, ", ")
}
