package txncalls

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"github.com/oncemq/oncemq/internal/base/clienterr"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/transaction/txnrules"
)

// PauseCommits serves adminapi.PauseCommits, within 3 s. After an error it has resumed the
// coordinators that it could reach.
func (s *Service) PauseCommits(ctx context.Context, _ struct{}) (adminapi.Pause, error) {
	var pause adminapi.Pause
	replies, err := s.callCoordinators(ctx, func(int) request { return request{op: opPause} })
	for _, r := range replies {
		pause.Tokens = append(pause.Tokens, uint64(r.token))
	}

	if err != nil {
		_, _ = s.ResumeCommits(ctx, pause) // fails for those that did not pause
	}
	return pause, err
}

// ResumeCommits serves adminapi.ResumeCommits, within 3 s.
func (s *Service) ResumeCommits(ctx context.Context, pause adminapi.Pause) (struct{}, error) {
	_, err := s.callCoordinators(ctx, func(partition int) request {
		q := request{op: opResume} // no pause has the token 0
		if partition < len(pause.Tokens) {
			q.token = txnrules.PauseToken(pause.Tokens[partition])
		}
		return q
	})
	return struct{}{}, err
}

// callCoordinators calls every partition of __transaction_state at once. It returns their replies,
// and an error if one has failed.
func (s *Service) callCoordinators(ctx context.Context, requestFor func(partition int) request) ([]reply, error) {
	ctx, cancel := s.calls.WithTimeout(ctx)
	defer cancel()

	// Close waits for the calls, so it must be able to end them.
	stop := context.AfterFunc(s.calls.Running(), cancel)
	defer stop()

	topic, err := s.findCoordinators(ctx)
	if topic == nil {
		return nil, cmp.Or(err, errors.ErrUnsupported)
	}

	replies := make([]reply, len(topic.Partitions))
	errs := make([]error, len(topic.Partitions))
	var calls sync.WaitGroup
	for i := range replies {
		q := requestFor(i)
		q.to = txn.Participant{Topic: topic.ID, Partition: int32(i)}

		calls.Add(1)
		started := s.calls.Go(func() {
			replies[i], errs[i] = s.calls.Call(ctx, q)
			calls.Done()
		})
		if !started {
			errs[i] = leadercall.ErrStopped
			calls.Done()
		}
	}
	calls.Wait()

	for i, err := range errs {
		if err != nil {
			return replies, clienterr.New("the coordinator of %s/%d is unavailable, or has waited too long",
				topic.Name, i)
		}
	}
	return replies, nil
}
