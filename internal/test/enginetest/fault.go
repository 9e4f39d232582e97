package enginetest

import "strconv"

// fault is an error that a [Disk] injects into its engine. The suite's own tests use faults to
// check that the suite detects them.
type fault int

const (
	none             fault = iota
	reorder                // swaps the last two proposals of a batch
	loseDone               // leaves out a call of Done
	doubleDone             // repeats a call of Done
	earlyDone              // calls Done before Apply
	wrongAnswer            // returns the answer to the previous command
	doneError              // reports an unknown outcome although the outcome is known
	doneBackwards          // calls Done for the proposals of a batch in reverse order
	appendTwice            // calls AppendTo twice
	sameIndex              // gives all commands of a batch the same index
	aliasBody              // lets later commands overwrite a kept command
	readOverwrites         // overwrites the destination instead of appending to it
	forgetBody             // drops kept commands at a snapshot
	neverFree              // ignores Free
	freeAll                // deletes a command at the first Free
	applyTwice             // repeats the last command at a reopen
	reopenShort            // leaves out the last command at a reopen
	loseLast               // does not write the last command before Close
	ignoreSnapshot         // recovers from the log alone, although the log no longer has all commands
	tailOverlaps           // repeats the last command of the snapshot
	unlockedSnapshot       // calls Snapshot concurrently with Apply
	dropOnClose            // drops pending proposals at Close
	closeEarly             // returns from Close before all proposals are done
	acceptAfterClose       // accepts proposals after Close
	closeOnce              // fails the second Engine.Close
	openTwiceAllowed       // opens a replica twice
	logShared              // puts all replicas into one log
	ignoreContext          // opens although ctx has ended
	leadEarly              // leads before it has recovered
	leadTwice              // leads twice
	faults                 // the number of faults
)

// String returns the name of the test that injects the fault.
func (f fault) String() string { return "fault" + strconv.Itoa(int(f)) }

func (d *Disk) has(f fault) bool { return d.fault == f }
