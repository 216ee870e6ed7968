package verify

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/shareload"
)

const (
	lockDurationConfig    = "share.record.lock.duration.ms"
	deadLetterTopicConfig = "errors.deadletterqueue.topic.name"
	// defaultDeadLetterPrefix is Kafka's default for errors.deadletterqueue.topic.name.prefix.
	defaultDeadLetterPrefix = "dlq."
)

// lockDurations are tried in turn, because a stall lasts as long as a lock. The second is the
// shortest that a cluster allows by default. If it allows neither, the group keeps its default.
var lockDurations = []string{"1000", "15000"}

// shareRun is the part of a run with Options.ShareGroups that replaces the usual load. Its group has
// the topic's name.
type shareRun struct {
	*run
	letters Topic // for the dead letters
	// ours and created are the results of creating that topic, as in Run.
	ours, created bool

	withoutDelays bool // the group has share.retry.backoff.ms=0
}

// startShareGroups checks that the cluster offers share groups with dead letters.
func (r *run) startShareGroups(ctx context.Context) (*shareRun, error) {
	var versions *kmsg.ApiVersionsResponse
	err := retry(ctx, r.cluster.timeout, func(ctx context.Context) (err error) {
		versions, err = kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, r.cluster.client)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("get the cluster's features: %w", err)
	}
	if !slices.ContainsFunc(versions.FinalizedFeatures, func(f kmsg.ApiVersionsResponseFinalizedFeature) bool {
		return f.Name == "share.version" && f.MaxVersionLevel >= 2
	}) {
		return nil, errors.New("the cluster does not offer share groups with dead letters: " +
			"that needs share.version 2, which Kafka has since 4.4, and OnceMQ since cluster version 4")
	}

	letters := r.Topic
	letters.Name = r.deadLetterPrefix(ctx) + r.Topic.Name
	letters.Partitions = 1
	return &shareRun{run: r, letters: letters}, nil
}

// deadLetterPrefix returns how the name of a dead-letter topic must start. It assumes the default if
// it may not ask. The cluster then rejects the group's configs if that is wrong.
func (r *run) deadLetterPrefix(ctx context.Context) string {
	prefix := defaultDeadLetterPrefix
	_ = retry(ctx, responseTimeout, func(ctx context.Context) error {
		resp, err := r.cluster.metadata(ctx)
		if err != nil {
			return err
		}

		node := resp.Brokers[0].NodeID
		value, err := r.cluster.config(ctx, node, kmsg.ConfigResourceTypeBroker, fmt.Sprint(node), deadLetterTopicConfig+".prefix")
		if value != nil {
			prefix = *value
		}
		return err
	})
	return prefix
}

// check runs the share group on the new topic, and checks its history.
func (s *shareRun) check(ctx, stop context.Context) (report *Report, err error) {
	enable := []kmsg.CreateTopicsRequestTopicConfig{{Name: "errors.deadletterqueue.group.enable", Value: new("true")}}
	if s.ours, err = s.cluster.createTopic(ctx, s.letters, enable); err != nil {
		return nil, err
	}
	s.created = true
	if err := s.cluster.awaitLeader(stop, Target{Topic: s.letters.Name}); err != nil {
		return nil, err
	}

	defer s.deleteGroup(ctx)
	if err := s.configureGroup(stop); err != nil {
		return nil, fmt.Errorf("configure share group %s: %w", s.Topic.Name, err)
	}

	options := faultproxy.Options{Security: s.Security, Seed: s.Seed}
	if s.Chaos {
		options.Rates = chaosRates
	}
	if s.proxy, err = faultproxy.New(options); err != nil {
		return nil, err
	}
	defer s.proxy.Close()
	producer, err := NewClient(s.clientOptions())
	if err != nil {
		return nil, err
	}
	defer producer.Close()

	_, rate := burstInterval(s.Rate, s.Duration)
	load := shareload.New(shareload.Options{
		Client: append(requestOptions(s.Options), kgo.Dialer(s.proxy.Dial)), Admin: s.cluster.client, Producer: producer,
		Topic: s.Topic.Name, Partitions: s.Topic.Partitions, DeadLetterTopic: s.letters.Name,
		Rate: rate, Timeout: s.Timeout, Seed: s.Seed, Logf: s.Logf,
		Sent: &s.progress.Sent, Acknowledged: &s.progress.Acknowledged, Read: &s.progress.Read,
	})
	defer s.cleanUpGroup(ctx, "members", load.Close)
	if err := load.Start(ctx, stop); err != nil {
		return nil, err
	}
	return s.runLoad(ctx, stop, load)
}

func (s *shareRun) runLoad(ctx, stop context.Context, load *shareload.Load) (*Report, error) {
	if s.Chaos {
		s.Logf("running a share group on up to %.6g records/s for %v, with network faults from seed %d", load.Rate, s.Duration, s.Seed)
	} else {
		s.Logf("running a share group on up to %.6g records/s for %v", load.Rate, s.Duration)
	}
	start := time.Now()
	limited, cancel := context.WithTimeout(stop, s.Duration)
	defer cancel()
	context.AfterFunc(limited, func() { s.proxy.PauseFaults(true) })
	load.Run(ctx, limited)
	report := &Report{Topic: s.Topic, Duration: time.Since(start), Stopped: stop.Err() != nil, Violations: make(map[history.Kind]int)}

	s.Logf("waiting for the group to finish its records")
	result := load.Check(ctx)
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}

	report.Sent = s.progress.Sent.Load()
	report.Acknowledged = s.progress.Acknowledged.Load()
	report.Read = s.progress.Read.Load()
	report.ShareGroups = &result.ShareGroups
	report.Faults = s.proxy.Counts()
	report.Inconclusive = result.Inconclusive
	maps.Copy(report.Violations, result.Counts)
	for _, e := range result.Examples {
		report.show(Evidence{e.Kind, e.Partition, -1, -1, e.Detail, []batch.Offset{e.Offset}})
	}
	return report, nil
}

// groupConfigs returns the configs that the workload needs.
func (s *shareRun) groupConfigs() map[string]*string {
	return map[string]*string{
		"share.auto.offset.reset":                   new("earliest"),
		"share.delivery.count.limit":                new(strconv.Itoa(int(shareload.DeliveryLimit))),
		deadLetterTopicConfig:                       &s.letters.Name,
		"errors.deadletterqueue.copy.record.enable": new("true"),
	}
}

// configureGroup sets the group's configs, and waits until all brokers have them. A leader without
// them would skip the first records, or write no dead letters.
func (s *shareRun) configureGroup(ctx context.Context) error {
	for _, duration := range lockDurations {
		if s.cluster.alterGroup(ctx, s.Topic.Name, map[string]*string{lockDurationConfig: &duration}) == nil {
			break
		}
	}
	// OnceMQ's delays would leave a short run without last attempts. Kafka has none, and rejects the config.
	s.withoutDelays = s.cluster.alterGroup(ctx, s.Topic.Name, map[string]*string{settings.ShareBackoffSetting: new("0")}) == nil

	if err := s.cluster.alterGroup(ctx, s.Topic.Name, s.groupConfigs()); err != nil {
		return err
	}

	return retry(ctx, s.cluster.timeout, func(ctx context.Context) error {
		resp, err := s.cluster.metadata(ctx)
		if err != nil {
			return err
		}
		for _, b := range resp.Brokers {
			value, err := s.cluster.config(ctx, b.NodeID, kmsg.ConfigResourceTypeGroupConfig, s.Topic.Name, deadLetterTopicConfig)
			if err != nil {
				return err
			}
			if value == nil || *value != s.letters.Name {
				return fmt.Errorf("broker %d does not have the configs", b.NodeID)
			}
		}
		return nil
	})
}

// deleteGroup deletes the group and its configs, unless the topics are to be kept.
func (s *shareRun) deleteGroup(ctx context.Context) {
	if s.KeepTopic {
		return
	}
	s.cleanUpGroup(ctx, "offsets", func(ctx context.Context) error {
		return s.cluster.deleteGroups(ctx, s.cluster.timeout, s.Topic.Name)
	})

	defaults := map[string]*string{lockDurationConfig: nil}
	if s.withoutDelays {
		defaults[settings.ShareBackoffSetting] = nil
	}
	for name := range s.groupConfigs() {
		defaults[name] = nil
	}
	s.cleanUpGroup(ctx, "configs", func(ctx context.Context) error { return s.cluster.alterGroup(ctx, s.Topic.Name, defaults) })
}

// cleanUpGroup removes a part of the group, also after an abort. A failure is only a warning.
func (s *shareRun) cleanUpGroup(ctx context.Context, part string, remove func(context.Context) error) {
	grace, cancel := withGrace(ctx)
	defer cancel()
	if err := remove(grace); err != nil {
		s.Logf("warning: the %s of share group %s may remain: %v", part, s.Topic.Name, err)
	}
}
