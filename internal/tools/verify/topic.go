package verify

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Topic describes the topic of a run.
type Topic struct {
	Name        string // must not exist
	Partitions  int32
	Replication int16 // 0: 3, or the number of brokers if that is lower
	MinInSync   int16 // 0: a majority of the replicas
}

// withDefaults completes the topic for a cluster with that many brokers.
func (t Topic) withDefaults(brokers int) (Topic, error) {
	if t.Replication == 0 {
		t.Replication = int16(min(3, brokers))
	}
	if t.MinInSync == 0 {
		t.MinInSync = t.Replication/2 + 1
	}
	if t.MinInSync > t.Replication {
		return t, fmt.Errorf("min.insync.replicas %d exceeds the replication factor %d", t.MinInSync, t.Replication)
	}
	return t, nil
}

var errNoResult = errors.New("the response has no result for the request")

// createTopic creates a topic whose records never expire, with or without idempotency keys. ours
// reports whether the topic exists because of this call, or may.
func (c *cluster) createTopic(ctx context.Context, t Topic, keys bool) (ours bool, err error) {
	req := kmsg.NewPtrCreateTopicsRequest()
	req.TimeoutMillis = int32(c.timeout.Milliseconds())
	req.Topics = []kmsg.CreateTopicsRequestTopic{{
		Topic: t.Name, NumPartitions: t.Partitions, ReplicationFactor: t.Replication,
		Configs: []kmsg.CreateTopicsRequestTopicConfig{
			{Name: "min.insync.replicas", Value: new(strconv.Itoa(int(t.MinInSync)))},
			{Name: "cleanup.policy", Value: new("delete")},
			{Name: "retention.ms", Value: new("-1")},
			{Name: "retention.bytes", Value: new("-1")},
		},
	}}
	what := t.Name
	if keys {
		req.Topics[0].Configs = append(req.Topics[0].Configs, keyConfigs...)
		what += " with idempotency keys"
	}
	err = retry(ctx, c.timeout, func(ctx context.Context) error {
		controller, err := c.controller(ctx)
		if err != nil {
			return err
		}
		inDoubt := ours // an earlier attempt may have created the topic
		ours = true
		resp, err := req.RequestWith(ctx, controller)
		switch {
		case err != nil:
			return err
		case len(resp.Topics) != 1:
			return errNoResult
		}
		switch result := resp.Topics[0]; {
		case result.ErrorCode == 0, result.ErrorCode == kerr.TopicAlreadyExists.Code && inDoubt:
			return nil
		case result.ErrorCode != kerr.RequestTimedOut.Code && result.ErrorCode != kerr.UnknownServerError.Code:
			ours = inDoubt
		}
		return codeError(resp.Topics[0].ErrorCode, resp.Topics[0].ErrorMessage)
	})
	if err != nil {
		return ours, fmt.Errorf("create topic %s: %w", what, err)
	}
	return true, nil
}

// leader returns the topic's ID and the node ID of a partition's leader.
func (c *cluster) leader(ctx context.Context, t Target) (topicID [16]byte, node int32, err error) {
	resp, err := c.metadata(ctx, t.Topic)
	if err != nil {
		return topicID, 0, err
	}
	topic := resp.Topics[0]
	if err := codeError(topic.ErrorCode, nil); err != nil {
		return topicID, 0, err
	}
	for _, p := range topic.Partitions {
		if p.Partition == t.Partition && p.Leader >= 0 {
			return topic.TopicID, p.Leader, nil
		}
	}
	return topicID, 0, errors.New("the partition has no leader")
}

// awaitLeader waits until a partition has a leader.
func (c *cluster) awaitLeader(ctx context.Context, t Target) error {
	err := retry(ctx, c.timeout, func(ctx context.Context) error {
		_, _, err := c.leader(ctx, t)
		return err
	})
	if err != nil {
		return fmt.Errorf("find the leader of %v: %w", t, err)
	}
	return nil
}

// deleteTopic deletes a topic, and reports whether the last attempt found it.
func (c *cluster) deleteTopic(ctx context.Context, name string) (found bool, err error) {
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.TimeoutMillis = int32(c.timeout.Milliseconds())
	req.TopicNames, req.Topics = []string{name}, []kmsg.DeleteTopicsRequestTopic{{Topic: &name}}
	err = retry(ctx, c.timeout, func(ctx context.Context) error {
		controller, err := c.controller(ctx)
		if err != nil {
			return err
		}
		resp, err := req.RequestWith(ctx, controller)
		switch {
		case err != nil:
			return err
		case len(resp.Topics) != 1:
			return errNoResult
		case resp.Topics[0].ErrorCode == kerr.UnknownTopicOrPartition.Code:
			return nil
		}
		found = resp.Topics[0].ErrorCode == 0
		return codeError(resp.Topics[0].ErrorCode, resp.Topics[0].ErrorMessage)
	})
	return found, err
}
