//go:build integration

package verify

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokershim"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/txnhistory"
)

// shortTimeout is for runs that wait out their timeout. It also limits the retries of their other
// requests, so it must leave a busy machine the time to write a transaction's markers.
const shortTimeout = 5 * time.Second

// throughShim makes a run on one node use a shim, also as its coordinator.
func throughShim(t *testing.T, o *Options, handle brokershim.Handler) {
	o.Brokers = []string{brokershim.Start(t, o.Brokers[0], brokershim.Chain(handle,
		brokershim.On(func(req *kmsg.FindCoordinatorRequest, forward brokershim.Forward) kmsg.Response {
			resp := forward(req).(*kmsg.FindCoordinatorResponse)
			resp.Coordinators[0].Port = forward(kmsg.NewPtrMetadataRequest()).(*kmsg.MetadataResponse).Brokers[0].Port
			return resp
		})))}
}

// withShortTimeout returns the options of a second run, which is to wait out its timeout. The first
// run creates the coordinators, which shortTimeout does not allow for.
func withShortTimeout(t *testing.T, o Options) Options {
	t.Helper()
	mustRun(t, o)
	o.Topic.Name, o.Timeout = "second", shortTimeout
	return o
}

// mustFind requires that a run through a faulty broker finds a violation, with evidence.
func mustFind(t *testing.T, o Options, broker brokershim.Handler, want history.Kind) {
	t.Helper()
	throughShim(t, &o, broker)
	if report := mustRun(t, o); report.Violations[want] == 0 || len(report.Evidence) == 0 {
		t.Errorf("report = %+v, share groups = %+v, want the violation %q", report, report.ShareGroups, want)
	}
}

// mustDoubt requires that a run through a faulty broker finds no violation, and is inconclusive for
// all these reasons.
func mustDoubt(t *testing.T, o Options, broker brokershim.Handler, reasons ...string) {
	t.Helper()
	throughShim(t, &o, broker)
	report := mustRun(t, o)
	for _, want := range reasons {
		if !strings.Contains(strings.Join(report.Inconclusive, "\n"), want) || len(report.Violations) > 0 {
			t.Errorf("report = %+v, want no violation, and a reason with %q", report, want)
		}
	}
}

func TestCorrectTransactionsPass(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{1, 3} {
		o := transactionalRun(t, nodes)
		for _, o.Chaos = range []bool{false, true} {
			o.Topic.Name = "verify-" + strconv.FormatBool(o.Chaos)
			report := mustRun(t, o)
			c := report.Transactions
			if len(report.Violations)+len(report.Inconclusive) > 0 || report.Read == 0 || report.Read >= report.Acknowledged ||
				c.CommittedNew == 0 || c.Restarted == 0 || (c.DelayedOldEnds > 0) != o.Chaos {
				t.Errorf("%d nodes, chaos %v: report = %+v, transactions = %+v, want a pass", nodes, o.Chaos, report, c)
			}
		}
		if groups, err := kadm.NewClient(connect(t, o.Brokers[0])).ListGroups(t.Context()); len(groups) > 0 || err != nil {
			t.Errorf("groups after the runs = %v, %v, want none", groups, err)
		}
	}
}

func TestFaultyTransactionsAreFound(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name   string
		broker brokershim.Handler
		want   history.Kind
	}{
		{"aborted ranges are left out", brokershim.OnFetched(func(p *kmsg.FetchResponseTopicPartition) { p.AbortedTransactions = nil }), txnhistory.AbortedRead},
		{"commits abort", brokershim.On(func(req *kmsg.EndTxnRequest, forward brokershim.Forward) kmsg.Response {
			req.Commit = false
			return forward(req)
		}), txnhistory.Lost},
		{"offsets of another group are returned", brokershim.On(func(req *kmsg.OffsetFetchRequest, forward brokershim.Forward) kmsg.Response {
			group := req.Groups[0].Group
			req.Groups[0].Group = "other"
			resp := forward(req).(*kmsg.OffsetFetchResponse)
			resp.Groups[0].Group = group
			return resp
		}), txnhistory.Torn},
		{"the last stable offset stays", brokershim.OnFetched(func(p *kmsg.FetchResponseTopicPartition) {
			p.RecordBatches, p.LastStableOffset = nil, 0
		}), txnhistory.Stuck},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			o := transactionalRun(t, 1)
			if test.want == txnhistory.Stuck {
				o = withShortTimeout(t, o)
			}
			mustFind(t, o, test.broker, test.want)
		})
	}
}

func TestRunWithoutCommitsIsInconclusive(t *testing.T) {
	t.Parallel()
	o := withShortTimeout(t, transactionalRun(t, 1))
	o.Chaos = true
	broker := brokershim.Answer(func(_ *kmsg.EndTxnRequest, resp *kmsg.EndTxnResponse) { resp.ErrorCode = kerr.InvalidTxnState.Code })
	mustDoubt(t, o, broker, "could not commit after the load", "old protocol was committed", "new protocol was committed", "no delayed EndTxn")
}
