package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Topic describes a topic of a run.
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

// ownTopic is a topic that exists because of the run, or may.
type ownTopic struct {
	name    string
	created bool // otherwise the outcome of its creation is unknown
}

// ErrRejected is in the error of a CreateTopic that the cluster has refused for good.
var ErrRejected = errors.New("create topic")

// CreateTopic creates a topic whose records never expire, with any further configs, and waits for
// its leaders. The run deletes it at the end. The creation outlasts stop, since the deletion could
// otherwise overtake it.
func (r *Runner) CreateTopic(ctx, stop context.Context, t Topic, configs map[string]string) (rawclient.Topic, error) {
	ours, err := r.create(ctx, t, configs)
	err = adminclient.AboutTopic(err, kmsg.ACLOperationCreate, t.Name)
	if ours {
		r.topics = append(r.topics, ownTopic{name: t.Name, created: err == nil})
	}

	what := t.Name
	if configs["dedup.by"] != "" {
		what += " with idempotency keys"
	}
	switch {
	case IsFatal(err) && !ours:
		return rawclient.Topic{}, fmt.Errorf("%w %s: %w", ErrRejected, what, err)
	case err != nil:
		return rawclient.Topic{}, fmt.Errorf("create topic %s: %w", what, err)
	}

	r.Logf("created topic %s: partitions %d, replication factor %d, min.insync.replicas %d", t.Name, t.Partitions, t.Replication, t.MinInSync)
	return r.AwaitLeaders(stop, t.Name, t.Partitions)
}

// create reports whether the topic exists because of this call, or may.
func (r *Runner) create(ctx context.Context, t Topic, more map[string]string) (ours bool, err error) {
	configs := map[string]string{
		"min.insync.replicas": strconv.Itoa(int(t.MinInSync)), "cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1",
	}
	maps.Copy(configs, more)
	topic := kmsg.CreateTopicsRequestTopic{Topic: t.Name, NumPartitions: t.Partitions, ReplicationFactor: t.Replication}
	for _, name := range slices.Sorted(maps.Keys(configs)) {
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: new(configs[name])})
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.TimeoutMillis = int32(r.Admin.Timeout.Milliseconds())
	req.Topics = append(req.Topics, topic)

	err = Retry(ctx, r.Admin.Timeout, func(ctx context.Context) error {
		var attempt Attempts
		_, err := send[kmsg.Response](ctx, r.Admin, Controller, req, &attempt)
		if ours && errors.Is(err, kerr.TopicAlreadyExists) {
			return nil // an earlier attempt has created it
		}

		_, coded := errors.AsType[*kerr.Error](err)
		rejected := coded && !errors.Is(err, kerr.RequestTimedOut) && !errors.Is(err, kerr.UnknownServerError)
		ours = ours || attempt.Sent > 0 && !rejected
		return err
	})
	return ours, err
}

// AwaitLeaders waits until that many partitions of a topic have a leader, and returns it with its
// ID.
func (r *Runner) AwaitLeaders(ctx context.Context, name string, partitions int32) (rawclient.Topic, error) {
	topic := rawclient.Topic{Name: name}
	for partition := range partitions {
		err := Retry(ctx, r.Admin.Timeout, func(ctx context.Context) error {
			described, leaders, err := r.Admin.Leaders(ctx, name)
			if _, led := leaders[partition]; err != nil || !led {
				return cmp.Or(err, errNoLeader)
			}
			topic.ID = described.TopicID
			return nil
		})
		if err != nil {
			return topic, fmt.Errorf("find the leader of %s/%d: %w", name, partition, err)
		}
	}
	return topic, nil
}

// deleteTopics deletes the run's topics, except those to be kept. Its only error is a
// *LeftoverError.
func (r *Runner) deleteTopics(ctx context.Context) error {
	var left LeftoverError
	for _, t := range r.topics {
		if r.KeepTopic && t.created {
			r.Logf("kept topic %s", t.name)
		} else if err := r.deleteTopic(ctx, t); err != nil {
			left.Add(t.name, err)
		} else {
			r.Logf("deleted topic %s", t.name)
		}
	}

	if left.Topics == nil {
		return nil
	}
	return &left
}

func (r *Runner) deleteTopic(ctx context.Context, t ownTopic) error {
	ctx, cancel := WithGrace(ctx)
	defer cancel()

	req := kmsg.NewPtrDeleteTopicsRequest()
	req.TimeoutMillis = int32(r.Admin.Timeout.Milliseconds())
	req.TopicNames = []string{t.name}
	req.Topics = []kmsg.DeleteTopicsRequestTopic{{Topic: &t.name}}
	return Retry(ctx, r.Admin.Timeout, func(ctx context.Context) error {
		switch _, err := Send[kmsg.Response](ctx, r.Admin, Controller, req); {
		case !errors.Is(err, kerr.UnknownTopicOrPartition):
			return err
		case !t.created:
			return Fatal(errors.New("not found, but its creation may still complete"))
		}
		return nil
	})
}

// LeftoverError means that temporary topics may still exist.
type LeftoverError struct {
	Topics []string
	causes error
}

// Add records a failed deletion, and returns e.
func (e *LeftoverError) Add(topic string, err error) *LeftoverError {
	e.Topics = append(e.Topics, topic)
	e.causes = errors.Join(e.causes, fmt.Errorf("delete topic %s: %w", topic, err))
	return e
}

func (e *LeftoverError) Error() string { return e.causes.Error() }
