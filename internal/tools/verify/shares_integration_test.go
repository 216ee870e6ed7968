//go:build integration

package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/testutil/brokershim"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/sharehistory"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
	"github.com/oncemq/oncemq/oncemqtest"
)

// shareGroupRun starts a cluster with short locks, and returns the options of the shortest run.
func shareGroupRun(t *testing.T, nodes int) Options {
	t.Helper()
	cluster := oncemqtest.Start(t, oncemqtest.Nodes(nodes), oncemqtest.Setting("group.share.min.record.lock.duration.ms", "1000"),
		oncemqtest.Setting("errors.deadletterqueue.topic.name.prefix", "failed-"))
	o := shortRun(t, cluster.Addrs()[0])
	o.Topic.Partitions, o.ShareGroups = 3, true
	return o
}

// wantNothingLeft checks that a run has removed its topics, its group and the group's configs.
func wantNothingLeft(t *testing.T, o Options) {
	t.Helper()
	client := connect(t, o.Brokers[0])
	admin := kadm.NewClient(client)
	if groups, err := admin.ListGroups(t.Context()); len(groups) > 0 || err != nil {
		t.Errorf("groups after the run = %v, %v, want none", groups, err)
	}
	if topics, err := admin.ListTopics(t.Context()); len(topics) > 0 || err != nil {
		t.Errorf("topics after the run = %v, %v, want none", topics.Names(), err)
	}

	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: o.Topic.Name, ConfigNames: []string{"errors.deadletterqueue.topic.name"},
	}}
	resp, err := req.RequestWith(t.Context(), client)
	if err != nil || len(resp.Resources[0].Configs) != 1 || *cmp.Or(resp.Resources[0].Configs[0].Value, new("")) != "" {
		t.Errorf("the group's configs = %+v, %v, want no dead-letter topic", resp, err)
	}
}

func TestCorrectShareGroupPasses(t *testing.T) {
	t.Parallel()
	for nodes, chaos := range map[int]bool{1: false, 3: true} {
		o := shareGroupRun(t, nodes)
		o.Chaos, o.Duration = chaos, 500*time.Millisecond
		report := mustRun(t, o)

		// mustPass would require that the members read the records that only nudge the start offsets.
		if len(report.Violations)+len(report.Evidence)+len(report.Inconclusive) > 0 {
			t.Errorf("%d nodes: report = %+v, want a pass", nodes, report)
		}

		c := report.ShareGroups
		if c.Accepted == 0 || c.Rejected == 0 || c.NotLocked == 0 && !chaos {
			t.Errorf("%d nodes: share groups = %+v, want accepts, rejects and acknowledgments without the lock", nodes, c)
		}
		if nodes == 1 {
			wantNothingLeft(t, o)
		}
	}
}

// replaceAcks makes the broker get one type of acknowledgment in place of another.
func replaceAcks(sent, applied share.AckType) brokershim.Handler {
	replace := func(types []int8) {
		for i, kind := range types {
			if kind == int8(sent) {
				types[i] = int8(applied)
			}
		}
	}
	return func(req kmsg.Request, forward brokershim.Forward) kmsg.Response {
		switch req := req.(type) {
		case *kmsg.ShareAcknowledgeRequest:
			for _, p := range req.Topics[0].Partitions {
				for _, b := range p.AcknowledgementBatches {
					replace(b.AcknowledgeTypes)
				}
			}
		case *kmsg.ShareFetchRequest:
			for _, topic := range req.Topics {
				for _, p := range topic.Partitions {
					for _, b := range p.AcknowledgementBatches {
						replace(b.AcknowledgeTypes)
					}
				}
			}
		}
		return forward(req)
	}
}

func onShareFetched(change func(*kmsg.ShareFetchResponseTopicPartition)) brokershim.Handler {
	return brokershim.Edit(func(_ *kmsg.ShareFetchRequest, resp *kmsg.ShareFetchResponse) {
		for _, topic := range resp.Topics {
			for i := range topic.Partitions {
				change(&topic.Partitions[i])
			}
		}
	})
}

func TestFaultyShareGroupsAreFound(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name   string
		broker brokershim.Handler
		want   history.Kind
	}{
		{"rejects release", replaceAcks(share.Reject, share.Release), sharehistory.AcquiredAgain},
		{"rejects accept", replaceAcks(share.Reject, share.Accept), sharehistory.Dropped},
		{"accepts reject", replaceAcks(share.Accept, share.Reject), sharehistory.FalseDeadLetter},
		{"all acknowledgments succeed", brokershim.Edit(func(_ *kmsg.ShareAcknowledgeRequest, resp *kmsg.ShareAcknowledgeResponse) {
			for _, topic := range resp.Topics {
				for i := range topic.Partitions {
					topic.Partitions[i].ErrorCode = 0
				}
			}
		}), sharehistory.ConfirmedUnlocked},
		{"every delivery is the first", onShareFetched(func(p *kmsg.ShareFetchResponseTopicPartition) {
			for i := range p.AcquiredRecords {
				p.AcquiredRecords[i].DeliveryCount = 1
			}
		}), sharehistory.CountNotRising},
		{"records are missing", onShareFetched(func(p *kmsg.ShareFetchResponseTopicPartition) { p.Records = nil }), sharehistory.WrongRecord},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			o := shareGroupRun(t, 1)
			o.Rate = 100
			mustFind(t, o, test.broker, test.want)
		})
	}
}

func TestRunWithoutDeliveriesIsInconclusive(t *testing.T) {
	t.Parallel()
	o := withShortTimeout(t, shareGroupRun(t, 1))
	o.Rate = 10
	broker := brokershim.Answer(func(_ *kmsg.ShareFetchRequest, resp *kmsg.ShareFetchResponse) {
		resp.ErrorCode = kerr.ShareSessionLimitReached.Code
	})
	mustDoubt(t, o, broker, "did not finish its records", "no accept was confirmed", "no record has a dead letter")
}

func TestAbortedShareGroupRunLeavesNothing(t *testing.T) {
	t.Parallel()
	o := shareGroupRun(t, 1)
	ctx, abort := context.WithCancel(t.Context())
	defer abort()
	o.Duration = time.Minute
	o.Logf = func(format string, args ...any) {
		if strings.HasPrefix(fmt.Sprintf(format, args...), "running") {
			abort()
		}
	}

	if report, err := Run(ctx, t.Context(), o, new(workload.Progress)); report != nil || !errors.Is(err, context.Canceled) {
		t.Errorf("Run = %+v, %v, want the abort", report, err)
	}
	wantNothingLeft(t, o)
}

func TestClusterWithoutDeadLettersIsRejected(t *testing.T) {
	t.Parallel()
	o := shortRun(t, shimmed(t, brokershim.Edit(func(_ *kmsg.ApiVersionsRequest, resp *kmsg.ApiVersionsResponse) {
		resp.FinalizedFeatures = slices.DeleteFunc(resp.FinalizedFeatures, func(f kmsg.ApiVersionsResponseFinalizedFeature) bool {
			return f.Name == "share.version"
		})
	})))
	o.ShareGroups = true
	mustFail(t, o, "share.version 2")
}
