package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
)

const (
	jobsTopic    = "jobs"
	workersGroup = "workers" // a share group
)

// Kafka stores the start offset from before a group's last acknowledgement. So on OnceMQ the workers
// must get lastJobs again, and then waitingJobs, but none of earlyJobs.
var (
	earlyJobs   = []string{"0", "1", "2", "3"}
	lastJobs    = []string{"4"}
	waitingJobs = []string{"5", "6", "7", "8", "9"}
)

// groupConfigs has NAME=VALUE settings of a share group and of a consumer group.
var groupConfigs = map[string][]string{
	workersGroup: {"share.auto.offset.reset=earliest", "share.record.lock.duration.ms=45000"},
	drainedGroup: {"consumer.session.timeout.ms=50000"},
}

// queueMigrationSteps migrate a share group with a backlog, and the configs of groups.
func queueMigrationSteps(f *fixture) []step {
	g := newGuided(f, apachekafka.Current)
	g.topics[jobsTopic] = false

	return slices.Concat(
		[]step{
			{"start Kafka 4.4", sequence(g.download, g.startWith("share.coordinator.state.topic.num.partitions=1"))},
			{"configure groups, and leave a backlog to a share group", sequence(g.configureGroups, g.leaveBacklog)},
		},
		g.copySteps(),
		[]step{
			{"records and committed offsets are equal", g.compare},
			{"the groups have their configs on OnceMQ", g.checkGroupConfigs},
			{"the share group continues at its start offset on OnceMQ", func(ctx context.Context) error {
				return f.oncemq.work(ctx, slices.Concat(lastJobs, waitingJobs))
			}},
		})
}

func (g *guided) configureGroups(ctx context.Context) error {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	for group, settings := range groupConfigs {
		resource := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group}
		for name, value := range configMap(settings) {
			resource.Configs = append(resource.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: value})
		}
		req.Resources = append(req.Resources, resource)
	}

	resp, err := req.RequestWith(ctx, g.kafka.client)
	if err != nil {
		return err
	}
	for _, r := range resp.Resources {
		if err := kerr.ErrorForCode(r.ErrorCode); err != nil {
			return fmt.Errorf("configure group %s: %w", r.ResourceName, err)
		}
	}
	return nil
}

func (g *guided) leaveBacklog(ctx context.Context) error {
	add := func(jobs []string) error {
		var records []*kgo.Record
		for _, job := range jobs {
			records = append(records, &kgo.Record{Topic: jobsTopic, Value: []byte(job)})
		}
		return g.kafka.produce(ctx, records...)
	}

	if err := g.kafka.createTopic(ctx, jobsTopic, 1); err != nil {
		return err
	}
	for _, jobs := range [][]string{earlyJobs, lastJobs} {
		if err := add(jobs); err != nil {
			return err
		}
		if err := g.kafka.work(ctx, jobs); err != nil {
			return err
		}
	}
	return add(waitingJobs)
}

// work accepts jobs as a member of workersGroup, which must get these and no others before them.
func (c *cluster) work(ctx context.Context, want []string) error {
	member, err := c.newClient(kgo.ShareGroup(workersGroup), kgo.ConsumeTopics(jobsTopic))
	if err != nil {
		return err
	}
	defer member.Close()

	var got []string
	for len(got) < len(want) {
		fetches := member.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("after the jobs %q: %w", got, err)
		}
		for _, r := range fetches.Records() {
			got = append(got, string(r.Value))
			r.Ack(kgo.AckAccept)
		}
	}

	if err := member.FlushAcks(ctx); err != nil {
		return err
	}
	return compare("jobs", got, want)
}

func (g *guided) checkGroupConfigs(ctx context.Context) error {
	for group, settings := range groupConfigs {
		req := kmsg.NewPtrDescribeConfigsRequest()
		req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group}}
		resp, err := req.RequestWith(ctx, g.f.oncemq.client)
		if err != nil {
			return err
		}

		var got []string
		for _, config := range resp.Resources[0].Configs {
			if config.Value != nil {
				got = append(got, config.Name+"="+*config.Value)
			}
		}
		for _, setting := range settings {
			if !slices.Contains(got, setting) {
				return fmt.Errorf("group %s lacks %s: it has %s", group, setting, strings.Join(got, " "))
			}
		}
	}
	return nil
}
