package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

// createTopic creates a topic whose name no other client uses. An interrupt does not cancel the
// request, because the deletion could then overtake it.
func (s *Session) createTopic(ctx context.Context) error {
	s.cfg.Topic = fmt.Sprintf("oncemq-bench-%s-%012x", time.Now().UTC().Format("20060102-150405"), s.id>>16)
	if s.cfg.ReplicationFactor == 0 {
		err := s.retry(ctx, func(ctx context.Context) error {
			cluster, err := s.admin.BrokerMetadata(ctx)
			s.cfg.ReplicationFactor = min(3, len(cluster.Brokers))
			return err
		})
		if err != nil {
			return fmt.Errorf("list the brokers: %w", err)
		}
	}
	// The records have no keys, which a broker's default of compact would reject.
	configs := map[string]*string{"cleanup.policy": new("delete")}
	for name, value := range s.cfg.TopicConfigs {
		configs[name] = &value
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.cfg.Timeout)
	defer cancel()
	resp, err := s.admin.CreateTopic(ctx, int32(s.cfg.Partitions), int16(s.cfg.ReplicationFactor), configs, s.cfg.Topic)
	if err == nil || errors.Is(err, kerr.TopicAlreadyExists) { // the client retried the request
		s.owned = true
		return nil
	}
	// Without a clear rejection, the topic may exist.
	s.owned = resp.Err == nil || kerr.IsRetriable(resp.Err) || errors.Is(resp.Err, kerr.UnknownServerError)
	if resp.ErrMessage != "" && !clientsecurity.Denied(err) {
		return fmt.Errorf("create topic: %s", resp.ErrMessage)
	}
	return fmt.Errorf("create topic: %w", adminclient.AboutTopic(err, kmsg.ACLOperationCreate, s.cfg.Topic))
}

// describeTopic waits until every partition has a leader, and notes the topic's dimensions.
func (s *Session) describeTopic(ctx context.Context) error {
	err := s.retry(ctx, func(ctx context.Context) error {
		topics, err := s.admin.ListTopics(ctx, s.cfg.Topic)
		if err != nil {
			return err
		}
		topic, found := topics[s.cfg.Topic]
		switch missing := !found || errors.Is(topic.Err, kerr.UnknownTopicOrPartition); {
		case missing && !s.owned:
			return errors.New("it does not exist; create it, or omit --topic to use a temporary one")
		case missing:
			return kerr.UnknownTopicOrPartition
		case topic.Err != nil:
			return topic.Err
		case len(topic.Partitions) == 0:
			return kerr.LeaderNotAvailable
		}
		for _, p := range topic.Partitions {
			if p.Leader < 0 {
				return kerr.LeaderNotAvailable
			}
		}
		s.cfg.Partitions, s.cfg.ReplicationFactor = len(topic.Partitions), topic.Partitions.NumReplicas()
		return nil
	})
	if err != nil {
		return fmt.Errorf("topic %s: %w", s.cfg.Topic, err)
	}
	return s.cfg.checkClients()
}

// offsets returns an offset for each partition. list is a method of s.admin.
func (s *Session) offsets(ctx context.Context, list func(context.Context, ...string) (kadm.ListedOffsets, error)) ([]int64, error) {
	offsets := make([]int64, s.cfg.Partitions)
	err := s.retry(ctx, func(ctx context.Context) error {
		listed, err := list(ctx, s.cfg.Topic)
		for partition := range offsets {
			o, found := listed.Lookup(s.cfg.Topic, int32(partition))
			if !found {
				o.Err = kerr.UnknownTopicOrPartition
			}
			offsets[partition], err = o.Offset, cmp.Or(err, o.Err)
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("list offsets of topic %s: %w", s.cfg.Topic, err)
	}
	return offsets, nil
}

func (s *Session) deleteTopic(ctx context.Context) error {
	err := s.retry(ctx, func(ctx context.Context) error {
		_, err := s.admin.DeleteTopic(ctx, s.cfg.Topic)
		if errors.Is(err, kerr.UnknownTopicOrPartition) {
			return nil
		}
		return err
	})
	if err != nil {
		return new(workload.LeftoverError).Add(s.cfg.Topic, err)
	}
	return nil
}

// retry repeats request after retriable errors, for at most Config.Timeout.
func (s *Session) retry(ctx context.Context, request func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
	defer cancel()
	for {
		err := request(ctx)
		if errors.Is(err, context.DeadlineExceeded) {
			return s.timeoutError("no response")
		}
		if !kerr.IsRetriable(err) {
			return err
		}
		if !delay.Sleep(ctx, retryBackoff) {
			return err
		}
	}
}
