package verify

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/testutil/brokershim"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
	"github.com/oncemq/oncemq/oncemqtest"
)

func TestKeysPassWithRestartsAndFaults(t *testing.T) {
	t.Parallel()
	o := shortRun(t, oncemqtest.Start(t).Addrs()...)
	o.Keys, o.Chaos, o.Duration, o.Rate, o.Topic.Partitions = true, true, time.Minute, 8000, 2
	r := mustRunUntil(t, o, func(p *workload.Progress) bool { return p.Acknowledged.Load() >= 2000 })
	if len(r.Violations)+len(r.Inconclusive) > 0 || r.Repeats == 0 || r.Read < r.Acknowledged-r.Repeats {
		t.Fatalf("report = %+v, want a pass with repeated keys", r)
	}
	if checksWith(r, CheckPassed) != strings.Join(keyCheckNames, " ") {
		t.Errorf("key checks = %+v, want all passed", r.KeyChecks)
	}
}

func TestKeysFailOnBrokerThatIgnoresThem(t *testing.T) {
	t.Parallel()
	ignoreSettings := brokershim.On(func(req *kmsg.CreateTopicsRequest, forward brokershim.Forward) kmsg.Response {
		req.Topics[0].Configs = slices.DeleteFunc(req.Topics[0].Configs, func(c kmsg.CreateTopicsRequestTopicConfig) bool {
			return strings.HasPrefix(c.Name, "dedup.")
		})
		return forward(req)
	})
	// Without a fatal error, the run would wait its whole timeout for counters that never come.
	rejectCounters := brokershim.Edit(func(req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
		if wire.RequestsKeyStats(req) {
			resp.Topics[0].Partitions[0].ErrorCode = kerr.InvalidRequest.Code
		}
	})
	o := shortRun(t, shimmed(t, brokershim.Chain(ignoreSettings, rejectCounters)))
	o.Keys = true
	// Four producers and their successors send the first keys of two sequences.
	r := mustRun(t, o)
	if len(r.Violations) != 1 || r.Violations[history.Duplicate] != 6 || !strings.Contains(r.Evidence[0].String(), "key 1:0 is at offsets") {
		t.Errorf("report = %+v, want 6 duplicates", r)
	}
}

func TestKeysFailOnBrokerThatRejectsTheSetting(t *testing.T) {
	t.Parallel()
	o := shortRun(t, shimmed(t, brokershim.Answer(func(_ *kmsg.CreateTopicsRequest, resp *kmsg.CreateTopicsResponse) {
		resp.Topics = []kmsg.CreateTopicsResponseTopic{{ErrorCode: kerr.InvalidConfig.Code, ErrorMessage: new("Unknown topic config name: dedup.by")}}
	})))
	o.Keys = true
	mustFail(t, o, "with idempotency keys: INVALID_CONFIG")
}

func TestKeysFailOnBrokerThatDropsNewOnes(t *testing.T) {
	t.Parallel()
	victim := workload.Payload(history.Value{Producer: 2})
	o := shortRun(t, shimmed(t, brokershim.On(func(req *kmsg.ProduceRequest, forward brokershim.Forward) kmsg.Response {
		// The key of the other sequence takes the place of the new one.
		if p := &req.Topics[0].Partitions[0]; bytes.Contains(p.Records, victim) {
			p.Records = bytes.Replace(p.Records, victim, workload.Payload(history.Value{Producer: 1}), 1)
			p.Records = bytes.Replace(p.Records, []byte("2:0"), []byte("1:0"), 1)
			rawclient.Seal(p.Records)
		}
		return forward(req)
	})))
	o.Keys = true
	if r := mustRun(t, o); r.Violations[history.Lost] != 1 {
		t.Errorf("report = %+v, want one lost key", r)
	}
}
