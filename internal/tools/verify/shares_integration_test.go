//go:build integration

package verify

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/testutil/brokershim"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/sharehistory"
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
	admin := newAdmin(t, o.Brokers[0])
	if groups, err := admin.ListGroups(t.Context()); len(groups) > 0 || err != nil {
		t.Errorf("groups after the run = %v, %v, want none", groups, err)
	}
	if topics, err := admin.ListTopics(t.Context()); len(topics) > 0 || err != nil {
		t.Errorf("topics after the run = %v, %v, want none", topics.Names(), err)
	}

	c, err := newCluster(o, o.Security.Dialer(o.Timeout), o.Timeout)
	if err != nil {
		t.Fatal(err)
	}
	defer c.client.Close()
	value, err := c.config(t.Context(), 1, kmsg.ConfigResourceTypeGroupConfig, o.Topic.Name, deadLetterTopicConfig)
	if value != nil && *value != "" || err != nil {
		t.Errorf("the group still has a dead-letter topic (error %v)", err)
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
	return brokershim.On(func(req *kmsg.ShareFetchRequest, forward brokershim.Forward) kmsg.Response {
		resp := forward(req).(*kmsg.ShareFetchResponse)
		for _, topic := range resp.Topics {
			for i := range topic.Partitions {
				change(&topic.Partitions[i])
			}
		}
		return resp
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
		{"all acknowledgments succeed", brokershim.On(func(req *kmsg.ShareAcknowledgeRequest, forward brokershim.Forward) kmsg.Response {
			resp := forward(req).(*kmsg.ShareAcknowledgeResponse)
			for _, topic := range resp.Topics {
				for i := range topic.Partitions {
					topic.Partitions[i].ErrorCode = 0
				}
			}
			return resp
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
			throughShim(t, &o, test.broker)
			if report := mustRun(t, o); report.Violations[test.want] == 0 || len(report.Evidence) == 0 {
				t.Errorf("report = %+v, share groups = %+v, want the violation %q", report, report.ShareGroups, test.want)
			}
		})
	}
}

func TestRunWithoutDeliveriesIsInconclusive(t *testing.T) {
	t.Parallel()
	o := shareGroupRun(t, 1)
	mustRun(t, o) // creates the coordinator, which the short timeout does not allow for
	o.Topic.Name, o.Rate, o.Timeout = "second", 10, shortTimeout
	throughShim(t, &o, brokershim.On(func(req *kmsg.ShareFetchRequest, _ brokershim.Forward) kmsg.Response {
		resp := req.ResponseKind().(*kmsg.ShareFetchResponse)
		resp.ErrorCode = kerr.ShareSessionLimitReached.Code
		return resp
	}))

	report := mustRun(t, o)
	reasons := strings.Join(report.Inconclusive, "\n")
	for _, want := range []string{"did not finish its records", "no accept was confirmed", "no record has a dead letter"} {
		if !strings.Contains(reasons, want) || len(report.Violations) > 0 {
			t.Errorf("report = %+v, want no violation, and a reason with %q", report, want)
		}
	}
}

func TestAbortedShareGroupRunLeavesNothing(t *testing.T) {
	t.Parallel()
	o := shareGroupRun(t, 1)
	ctx, abort := context.WithCancel(t.Context())
	defer abort()
	o.Duration = time.Minute
	o.Logf = func(format string, _ ...any) {
		if strings.HasPrefix(format, "running") {
			abort()
		}
	}

	if report, err := Run(ctx, t.Context(), o, new(Progress)); report != nil || !errors.Is(err, context.Canceled) {
		t.Errorf("Run = %+v, %v, want the abort", report, err)
	}
	wantNothingLeft(t, o)
}

func TestClusterWithoutDeadLettersIsRejected(t *testing.T) {
	t.Parallel()
	o := shortRun(t, shimmed(t, brokershim.On(func(req *kmsg.ApiVersionsRequest, forward brokershim.Forward) kmsg.Response {
		resp := forward(req).(*kmsg.ApiVersionsResponse)
		resp.FinalizedFeatures = slices.DeleteFunc(resp.FinalizedFeatures, func(f kmsg.ApiVersionsResponseFinalizedFeature) bool {
			return f.Name == "share.version"
		})
		return resp
	})))
	o.ShareGroups = true

	if report, err := Run(t.Context(), t.Context(), o, new(Progress)); report != nil || err == nil || !strings.Contains(err.Error(), "share.version 2") {
		t.Errorf("Run = %+v, %v, want an error that names the feature", report, err)
	}
}
