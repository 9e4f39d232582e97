package backend

// maxAbandoned is how many abandoned deliveries keep their Withdrawal. It is not 0, because a pool still calls Settler.Withdrawn just
// after its own call of Abandon.
const maxAbandoned = 4096

// Abandoned limits a consumer's record of withdrawn deliveries, whose keys have the type K. The zero value is ready for use.
type Abandoned[K comparable] struct {
	keys []K // oldest first
}

// Add notes that a delivery was abandoned. Beyond maxAbandoned, it deletes the oldest such delivery from withdrawn.
func (a *Abandoned[K]) Add(withdrawn map[K]Withdrawal, key K) {
	if _, ok := withdrawn[key]; !ok {
		return
	}
	if len(a.keys) == maxAbandoned {
		delete(withdrawn, a.keys[0])
		a.keys = a.keys[1:]
	}
	a.keys = append(a.keys, key)
}
