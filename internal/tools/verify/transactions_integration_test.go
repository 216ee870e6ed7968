//go:build integration

package verify

import (
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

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
	ports := make(chan int32, 1)
	addr := brokershim.Start(t, o.Brokers[0], brokershim.Chain(handle,
		brokershim.On(func(req *kmsg.FindCoordinatorRequest, forward brokershim.Forward) kmsg.Response {
			resp, port := forward(req).(*kmsg.FindCoordinatorResponse), <-ports
			ports <- port
			resp.Coordinators[0].Port = port
			return resp
		})))
	_, port, _ := net.SplitHostPort(addr)
	number, _ := strconv.Atoi(port)
	ports <- int32(number)
	o.Brokers = []string{addr}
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
		if groups, err := newAdmin(t, o.Brokers[0]).ListGroups(t.Context()); len(groups) > 0 || err != nil {
			t.Errorf("groups after the runs = %v, %v, want none", groups, err)
		}
	}
}

func TestFaultyTransactionsAreFound(t *testing.T) {
	t.Parallel()
	onEnd := func(change func(*kmsg.EndTxnRequest)) brokershim.Handler {
		return brokershim.On(func(req *kmsg.EndTxnRequest, forward brokershim.Forward) kmsg.Response {
			change(req)
			return forward(req)
		})
	}
	for _, test := range []struct {
		name   string
		broker brokershim.Handler
		want   history.Kind
	}{
		{"aborted ranges are left out", brokershim.OnFetched(func(p *kmsg.FetchResponseTopicPartition) { p.AbortedTransactions = nil }), txnhistory.AbortedRead},
		{"commits abort", onEnd(func(req *kmsg.EndTxnRequest) { req.Commit = false }), txnhistory.Lost},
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
				mustRun(t, o) // creates the coordinators, which the short timeout does not allow for
				o.Topic.Name, o.Timeout = "second", shortTimeout
			}
			throughShim(t, &o, test.broker)
			if report := mustRun(t, o); report.Violations[test.want] == 0 || len(report.Evidence) == 0 {
				t.Errorf("report = %+v, want the violation %q", report, test.want)
			}
		})
	}
}

func TestRunWithoutCommitsIsInconclusive(t *testing.T) {
	t.Parallel()
	o := transactionalRun(t, 1)
	mustRun(t, o) // creates the coordinators, which the short timeout does not allow for
	o.Topic.Name, o.Chaos, o.Timeout = "second", true, shortTimeout
	throughShim(t, &o, brokershim.On(func(req *kmsg.EndTxnRequest, _ brokershim.Forward) kmsg.Response {
		resp := req.ResponseKind().(*kmsg.EndTxnResponse)
		resp.ErrorCode = kerr.InvalidTxnState.Code
		return resp
	}))
	report := mustRun(t, o)
	reasons := strings.Join(report.Inconclusive, "\n")
	for _, want := range []string{"could not commit after the load", "old protocol was committed", "new protocol was committed", "no delayed EndTxn"} {
		if !strings.Contains(reasons, want) || len(report.Violations) > 0 {
			t.Errorf("report = %+v, want no violation, and a reason with %q", report, want)
		}
	}
}
