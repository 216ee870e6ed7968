package server

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// remember has a partition remember n producers of seven batches each.
func (p *fakePartition) SetProducers(n int) {
	table, base := dedupe.New(dedupe.RulesVersion, 0), batch.Offset(0)
	table.SetClock(1_700_000_000_000)
	for id := range batch.ProducerID(n) {
		for k := range batch.Sequence(7) {
			table.Record(batch.Identity{ID: id, Epoch: 2, First: 10 * k, Last: 10*k + 9}, base)
			base += 10
		}
	}
	var producers partition.Producers
	for next := uint64(0); ; {
		if producers.List, next = table.AppendProducerStates(producers.List, next); next == 0 {
			break
		}
	}
	dedupe.SortProducerStates(producers.List)
	producers.LogTime = table.Clock() + 90_000
	p.producers = producers
	p.SetStatus(func(s *partition.Status) { s.Producers = n })
}

func describeProducersOf(windows bool, topic string, partitions ...int32) *kmsg.DescribeProducersRequest {
	req := kmsg.NewPtrDescribeProducersRequest()
	req.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: topic, Partitions: partitions}}
	if windows {
		wire.RequestProducerWindows(req)
	}
	return req
}

func TestDescribeProducers(t *testing.T) {
	node := twoPartitions()
	node.At("t", 0).SetProducers(2)
	served(t, Config{}, node, func(t *testing.T, h *harness, c *client) {
		for _, windows := range []bool{false, true} {
			resp := ask[*kmsg.DescribeProducersResponse](c, describeProducersOf(windows, "t", 0, 1, 2))
			rows := resp.Topics[0].Partitions
			for i, p := range rows[0].ActiveProducers {
				if got := fmt.Sprint(p.ProducerID, p.ProducerEpoch, p.LastSequence, p.LastTimestamp, p.CoordinatorEpoch, p.CurrentTxnStartOffset); got != fmt.Sprint(i, " 2 69 1700000000000 -1 -1") {
					t.Errorf("producer %d: %s", i, got)
				}
			}
			if rows[0].ErrorCode != 0 || len(rows[0].ActiveProducers) != 2 || rows[1].ErrorCode != 0 || len(rows[1].ActiveProducers) != 0 || rows[2].ErrorCode != 3 {
				t.Errorf("rows %+v", rows)
			}
			details, err := wire.ProducerWindows(&rows[0])
			if err != nil || !windows && details != nil {
				t.Errorf("windows %v: %+v, %v", windows, details, err)
			}
			if windows && (len(details) != 2 || details[1].Idle != 90*time.Second ||
				fmt.Sprint(details[1].Batches) != "[{20 29 90} {30 39 100} {40 49 110} {50 59 120} {60 69 130}]") {
				t.Errorf("windows %+v", details)
			}
		}
	})
}

func TestDescribeProducersRefusals(t *testing.T) {
	node := twoPartitions()
	served(t, Config{}, node, func(t *testing.T, h *harness, c *client) {
		expect := func(what string, code int16, text string) {
			t.Helper()
			row := ask[*kmsg.DescribeProducersResponse](c, describeProducersOf(false, "t", 0)).Topics[0].Partitions[0]
			if row.ErrorCode != code || row.ErrorMessage == nil || !strings.Contains(*row.ErrorMessage, text) {
				t.Errorf("%s: %+v", what, row)
			}
		}
		p := node.At("t", 0)
		p.ConfirmFunc = func(context.Context) error { return raftgroup.ErrNotLeader }
		expect("deposed", 6, "does not lead")
		p.ConfirmFunc, p.ReadErr = nil, raftgroup.ErrNotLeader
		expect("deposed meanwhile", 6, "not the leader")
		p.SetStatus(func(s *partition.Status) { s.Offline = errDisk })
		expect("offline", 56, "offline")
		p.SetStatus(func(s *partition.Status) { s.Offline, s.Ready = nil, false })
		expect("not ready", 6, "does not lead")

		// An answer is bounded: what a request names again and again, too.
		contended := node.At("t", 1)
		contended.SetProducers(1000)
		contended.SetStatus(func(s *partition.Status) { s.Producers = producersMax/2 + 1 })
		rows := ask[*kmsg.DescribeProducersResponse](c, describeProducersOf(false, "t", 1, 1, 1)).Topics[0].Partitions
		if rows[0].ErrorCode != 0 || rows[1].ErrorCode != 42 || rows[2].ErrorCode != 42 || !strings.Contains(*rows[1].ErrorMessage, "at most 250000 producers") {
			t.Errorf("too many: %d %d %d", rows[0].ErrorCode, rows[1].ErrorCode, rows[2].ErrorCode)
		}
	})
}
