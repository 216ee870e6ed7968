package admin_test

import (
	"context"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
	"github.com/oncemq/oncemq/internal/server/admin"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

func TestDescribeProducers(t *testing.T) {
	node := fakenode.TwoPartitions()
	node.At("t", 0).SetProducers(2)
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for _, windows := range []bool{false, true} {
			resp := kafkatest.Ask[*kmsg.DescribeProducersResponse](c, kafkatest.DescribeProducers(windows, "t", 0, 1, 2))
			rows := resp.Topics[0].Partitions
			for i, p := range rows[0].ActiveProducers {
				if got := fmt.Sprint(p.ProducerID, p.ProducerEpoch, p.LastSequence, time.Now().UnixMilli()-p.LastTimestamp, p.CoordinatorEpoch, p.CurrentTxnStartOffset); got != fmt.Sprint(i, " 2 69 90000 -1 -1") {
					t.Errorf("producer %d: unexpected fields %s", i, got)
				}
			}
			if rows[0].ErrorCode != 0 || len(rows[0].ActiveProducers) != 2 || rows[1].ErrorCode != 0 || len(rows[1].ActiveProducers) != 0 || rows[2].ErrorCode != 3 {
				t.Errorf("rows = %+v, want 2 producers, none, and error 3", rows)
			}
			details, err := wire.ProducerWindows(&rows[0])
			if err != nil || !windows && details != nil {
				t.Errorf("windows = %v: details = %+v, %v; want details only on request", windows, details, err)
			}
			if windows && (len(details) != 2 || details[1].Idle != 90*time.Second ||
				fmt.Sprint(details[1].Batches) != "[{20 29 90} {30 39 100} {40 49 110} {50 59 120} {60 69 130}]") {
				t.Errorf("windows = %+v, want the last five batches and 90s idle", details)
			}
		}
	})
}

// Producer 1 has batches in its transaction. Those of producers 2 and 7 are open and empty.
func TestDescribeProducersReportsOpenTransactions(t *testing.T) {
	node := fakenode.TwoPartitions()
	p := node.At("t", 0)
	p.SetProducers(3)
	for i, pair := range []txn.Pair{{ID: 1, Epoch: 2}, {ID: 7, Epoch: 0}, {ID: 2, Epoch: 3}} {
		if err := p.Transactions.Begin(txnstate.Begin{Pair: pair}, batch.Offset(3*i)); err != nil {
			t.Fatal(err)
		}
	}
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		for windows, want := range map[bool]string{false: "0/2:69@-1 1/2:69@0 2/3:-1@6 7/0:-1@3 ", true: "0/2:69@-1 1/2:69@0 2/2:69@6 "} {
			got := ""
			for _, p := range kafkatest.Ask[*kmsg.DescribeProducersResponse](c, kafkatest.DescribeProducers(windows, "t", 0)).Topics[0].Partitions[0].ActiveProducers {
				got += fmt.Sprintf("%d/%d:%d@%d ", p.ProducerID, p.ProducerEpoch, p.LastSequence, p.CurrentTxnStartOffset)
			}
			if got != want {
				t.Errorf("windows = %v: producers = %q, want %q", windows, got, want)
			}
		}
	})
}

func TestFollowerDescribesProducers(t *testing.T) {
	node := fakenode.TwoPartitions()
	node.At("t", 0).SetProducers(2)
	node.At("t", 0).SetStatus(func(s *partition.Status) { s.Ready, s.Following = false, true })
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		for windows, want := range map[bool]string{false: "error 0, 2 producers", true: "error 6, 0 producers"} {
			row := kafkatest.Ask[*kmsg.DescribeProducersResponse](c, kafkatest.DescribeProducers(windows, "t", 0)).Topics[0].Partitions[0]
			if got := fmt.Sprintf("error %d, %d producers", row.ErrorCode, len(row.ActiveProducers)); got != want {
				t.Errorf("windows = %t: %s, want %s", windows, got, want)
			}
		}
	})
}

func TestDescribeProducersRange(t *testing.T) {
	node := fakenode.TwoPartitions()
	node.At("t", 0).SetProducers(5)
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		expect := func(skip, limit uint32, want string) {
			t.Helper()
			req := kafkatest.DescribeProducers(true, "t", 0)
			wire.RequestProducerRange(req, wire.ProducerRange{Skip: skip, Limit: limit})
			row := kafkatest.Ask[*kmsg.DescribeProducersResponse](c, req).Topics[0].Partitions[0]
			var ids []int64
			for _, p := range row.ActiveProducers {
				ids = append(ids, p.ProducerID)
			}
			windows, err := wire.ProducerWindows(&row)
			if n, ranged := wire.ProducerCount(&row); fmt.Sprint(ids) != want || n != 5 || !ranged || err != nil || len(windows) != len(ids) {
				t.Errorf("skip %d, limit %d: %+v, %v; want the IDs %s of 5, with their windows", skip, limit, row, err, want)
			}
		}
		expect(1, 2, "[1 2]")
		expect(3, math.MaxUint32, "[3 4]")
		expect(math.MaxUint32, math.MaxUint32, "[]")
		// A count needs neither a confirmation nor a scan.
		p := node.At("t", 0)
		p.ConfirmFunc, p.ReadErr = func(context.Context) error { return raftgroup.ErrNotLeader }, raftgroup.ErrNotLeader
		expect(0, 0, "[]")
	})
}

func TestDescribeProducersErrors(t *testing.T) {
	node := fakenode.TwoPartitions()
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		expect := func(what string, code int16, text string) {
			t.Helper()
			row := kafkatest.Ask[*kmsg.DescribeProducersResponse](c, kafkatest.DescribeProducers(false, "t", 0)).Topics[0].Partitions[0]
			if row.ErrorCode != code || row.ErrorMessage == nil || !strings.Contains(*row.ErrorMessage, text) {
				t.Errorf("%s: %+v", what, row)
			}
		}
		p := node.At("t", 0)
		p.ConfirmFunc = func(context.Context) error { return raftgroup.ErrNotLeader }
		expect("deposed", 6, "broker is not the leader")
		p.ConfirmFunc, p.ReadErr = nil, raftgroup.ErrNotLeader
		expect("deposed after confirmation", 6, "not the leader")
		p.SetStatus(func(s *partition.Status) { s.Offline = fakenode.ErrDisk })
		expect("offline", 56, "offline")
		p.SetStatus(func(s *partition.Status) { s.Offline, s.Ready = nil, false })
		expect("not ready", 6, "broker is not the leader")

		// The response limit also counts duplicate partitions.
		contended := node.At("t", 1)
		contended.SetProducers(1000)
		contended.SetStatus(func(s *partition.Status) { s.Producers = admin.ProducersMax/2 + 1 })
		rows := kafkatest.Ask[*kmsg.DescribeProducersResponse](c, kafkatest.DescribeProducers(false, "t", 1, 1, 1)).Topics[0].Partitions
		if rows[0].ErrorCode != 0 || rows[1].ErrorCode != 42 || rows[2].ErrorCode != 42 || !strings.Contains(*rows[1].ErrorMessage, "at most 250000 producers") {
			t.Errorf("above the producer limit: errors = %d %d %d, want 0 42 42", rows[0].ErrorCode, rows[1].ErrorCode, rows[2].ErrorCode)
		}
	})
}
