package consume

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// idleRound is how long it takes to ask all nodes while none has a record.
const idleRound = 500 * time.Millisecond

// shareSource fetches a member's records from the leaders of its partitions. It asks one node at a
// time, because each of several could use the whole limit of records.
type shareSource struct {
	cluster *adminclient.Client
	member  *shareMember
	topics  kadm.TopicDetails
	stale   bool // topics must be looked up again

	sessions map[int32]*shareSession // by node
	round    []int32                 // the nodes that this round has yet to ask
	// delivered is set once a node has had records in this round, and busy if one had in the last.
	delivered, busy bool
	// trouble is the last error of this round that a retry may cure.
	trouble error
}

// fetched is the result of asking one node.
type fetched struct {
	session *shareSession
	records []delivery
	// idle means that a round has ended in which no node had a record. trouble then says why that
	// may not be for lack of records.
	idle    bool
	trouble error
}

// next asks the next node for up to limit records. An error is final, but may come with records.
func (s *shareSource) next(ctx context.Context, limit int) (f fetched, err error) {
	if len(s.round) == 0 {
		if err := s.beginRound(ctx); err != nil {
			return f, err
		}
	}

	if len(s.round) > 0 {
		f, err = s.ask(ctx, s.sessions[s.round[0]], limit)
		s.round = s.round[1:]
	}

	f.idle = len(s.round) == 0 && !s.delivered
	f.trouble = s.trouble
	if f.idle && (f.trouble != nil || len(s.sessions) == 0) && err == nil {
		delay.Sleep(ctx, adminclient.RetryInterval)
	}
	return f, err
}

func (s *shareSource) ask(ctx context.Context, session *shareSession, limit int) (f fetched, err error) {
	// Waiting at a node without records would delay those of the other nodes.
	wait := idleRound / time.Duration(len(s.sessions))
	if s.busy || s.delivered {
		wait = 0
	}

	records, errs := session.fetch(ctx, limit, wait)
	s.delivered = s.delivered || len(records) > 0
	for _, failure := range errs {
		s.stale = true
		if err == nil {
			err = s.tolerate(failure)
		}
	}
	return fetched{session: session, records: records}, err
}

// tolerate notes an error that a retry may cure, and returns any other.
func (s *shareSource) tolerate(err error) error {
	code, fromBroker := errors.AsType[*kerr.Error](err)
	_, undecodable := errors.AsType[undecodableError](err)
	switch {
	case err == nil:
		return nil
	case undecodable, errors.Is(err, errNotShareGroup):
		return err
	case adminclient.LacksAPI(err):
		return adminclient.ErrNoShareGroups
	case fromBroker && !code.Retriable && code != kerr.ShareSessionNotFound && code != kerr.InvalidShareSessionEpoch && code != kerr.UnknownMemberID:
		return err
	}
	s.trouble = err
	return nil
}

// beginRound gives each leader of an assigned partition a session. No record is locked between two
// fetches, so a session whose partitions have changed is replaced.
func (s *shareSource) beginRound(ctx context.Context) error {
	s.busy = s.delivered
	s.delivered = false
	s.trouble = nil
	if err := s.refresh(ctx); err != nil {
		return err
	}

	assigned, err := s.member.state()
	if len(assigned) == 0 {
		s.trouble = fmt.Errorf("share group %s has assigned no partition", s.member.group)
	}
	if err := s.tolerate(err); err != nil {
		return err
	}

	sessions := make(map[int32]*shareSession)
	for node, partitions := range s.byLeader(assigned) {
		sessions[node] = s.sessions[node]
		if old := sessions[node]; old == nil || !maps.Equal(old.partitions, partitions) {
			sessions[node] = newShareSession(s.cluster.Kafka.Broker(int(node)), s.member, partitions)
		}
	}
	s.sessions = sessions
	s.round = slices.Sorted(maps.Keys(sessions))
	return nil
}

// refresh looks the topics up if they may have changed. It fails if one was deleted.
func (s *shareSource) refresh(ctx context.Context) error {
	if !s.stale {
		return nil
	}

	s.stale = false
	for name, topic := range s.cluster.LookupTopics(ctx, s.member.topics) {
		switch {
		case topic.Err == nil:
			s.topics[name] = topic.Value
		case errors.Is(topic.Err, kerr.UnknownTopicOrPartition):
			return fmt.Errorf("topic %s was deleted", name)
		default:
			s.stale = true
			if err := s.tolerate(fmt.Errorf("get metadata of topic %s: %w", name, topic.Err)); err != nil {
				return err
			}
		}
	}
	return nil
}

// byLeader returns the assigned partitions whose leaders are known, by node.
func (s *shareSource) byLeader(assigned assignment) map[int32]map[sharePartition]bool {
	byID := make(map[[16]byte]kadm.TopicDetail, len(s.topics))
	for _, topic := range s.topics {
		byID[topic.ID] = topic
	}

	// A topic that is not assigned may have been deleted.
	s.stale = s.stale || len(assigned) < len(s.topics)

	led := make(map[int32]map[sharePartition]bool)
	for _, t := range assigned {
		topic := byID[t.TopicID]
		for _, number := range t.Partitions {
			at := sharePartition{topicID: t.TopicID, topicPartition: topicPartition{Topic: topic.Topic, Partition: number}}
			detail, known := topic.Partitions[number]
			if !known || detail.Leader < 0 {
				s.stale = true
				s.trouble = fmt.Errorf("fetch %v: %w", at.topicPartition, adminclient.ErrNoLeader)
				continue
			}

			if led[detail.Leader] == nil {
				led[detail.Leader] = make(map[sharePartition]bool)
			}
			led[detail.Leader][at] = true
		}
	}
	return led
}

// close ends the sessions.
func (s *shareSource) close(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, cmdutil.OptionalTimeout)
	defer cancel()

	var closing sync.WaitGroup
	for _, session := range s.sessions {
		closing.Go(func() { session.close(ctx) })
	}
	closing.Wait()
}
