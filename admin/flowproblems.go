package admin

import (
	"fmt"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/model"
)

// flowProblemTexts say, for each reason for attention, what is the matter with a flow and what to do.
var flowProblemTexts = map[flow.Attention]struct {
	kind         problemKind
	what, remedy string
}{
	flow.AttentionCompensation: {
		problemFlowCompensation, "is not undone, since its OnFailure is dead or was removed",
		"Replay the dead letter of OnFailure, or undo the work by hand",
	},
	flow.AttentionReplay: {
		problemFlowWaiting, "waits for the replay of a dead step", "Fix the cause and retry the flow, or skip the step, or cancel the flow",
	},
	flow.AttentionRetry: {
		problemFlowFailed, "has failed, and can still be retried", "Retry the flow, skip its dead steps, or cancel it to give it up",
	},
}

// flowID returns what v shows of the ID of a flow.
func (v View) flowID(id string) string {
	if v.Reads != nil {
		model.Withhold(&id)
	}
	return id
}

// flowProblems reports the flows that need attention. stats may be nil.
func flowProblems(stats *bourse.FlowStats, view View, add func(problemJSON)) {
	if stats == nil {
		return
	}
	for _, a := range stats.Attention {
		a.Flow = view.flowID(a.Flow)
		subject := "A flow"
		if a.Flow != "" {
			subject = fmt.Sprintf("Flow %q", a.Flow)
		}
		if flow.Attention(a.Reason) == flow.AttentionNoConsumer {
			text := fmt.Sprintf("%s has steps in queue %q, which has no consumer. Start a worker for that queue.", subject, a.Queue)
			add(problemJSON{kind: problemFlowNoConsumer, Flow: linkTo(a.Flow), Queue: a.Queue, Count: int64(a.Steps), Text: text})
			continue
		}
		texts, known := flowProblemTexts[flow.Attention(a.Reason)]
		if !known { // The server is of a later release.
			texts.kind = problemFlowWaiting
			texts.what = "needs attention"
			texts.remedy = "Inspect it"
		}
		text := fmt.Sprintf("%s %s. %s.", subject, texts.what, texts.remedy)
		if a.Flows > 1 {
			text += fmt.Sprintf(" This concerns %d flows; list those that need attention.", a.Flows)
		}
		add(problemJSON{kind: texts.kind, Flow: linkTo(a.Flow), Count: int64(a.Flows), Text: text})
	}
}
