package flow

import (
	"context"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// minOfferedSteps is the least number of jobs that a batch offers to a queue that was full.
const minOfferedSteps = 16

// store stores the buffered steps. If s waits for room, it may fail after it has stored the first steps and dropped them from the buffer.
func (s *submission) store(ctx context.Context) error {
	if !s.waits {
		return s.Backend.AddSteps(ctx, s.next)
	}
	var awaited model.QueueID
	for {
		offer := s.next
		partial := s.window > 0 && s.window < len(offer.Steps)
		if partial {
			offer.Steps = offer.Steps[:s.window]
			offer.Messages = offer.Messages[:s.window]
			offer.Close = false
		}
		taken, err := s.Backend.OfferSteps(ctx, backend.StepOffer{Addition: offer, Awaited: awaited})
		if err != nil || taken.Full == nil && !partial {
			return err
		}
		s.dropStored(ctx, taken.Count)
		if s.next.Digest == 0 {
			s.window = max(2*taken.Count, minOfferedSteps)
		}
		awaited = 0
		if taken.Full == nil {
			continue
		}
		if err := s.Backend.AwaitStepRoom(ctx, *taken.Full); err != nil {
			if ctx.Err() != nil {
				return errtext.Errorf("queue %q: %w: %w", taken.Full.Queue, bourse.ErrQueueFull, err)
			}
			return errtext.Errorf("wait for room in queue %q: %w", taken.Full.Queue, err)
		}
		awaited = taken.Full.QueueID
	}
}

// dropStored removes the first steps from the buffer, since the flow has them.
func (s *submission) dropStored(ctx context.Context, count int) {
	if count == 0 {
		return
	}
	s.next.Steps = s.next.Steps[count:]
	s.next.Messages = s.next.Messages[count:]
	s.next.Before += count
	s.stored = true
	if !s.next.Resumes {
		s.pinRun(ctx)
	}
}
