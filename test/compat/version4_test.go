//go:build integration

package compat_test

import (
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/compat"
)

// lagFromStart returns how many of a partition's offsets are not among its known gaps.
func (c checker) lagFromStart(topic string, partition int32) (lag int64) {
	const version, earliest = 7, -2
	req := rawclient.ListOffsetsRequest(version, rawclient.Topic{Name: topic}, partition, earliest)
	wire.RequestGaps(req)

	_, end, err := c.client.Offsets(c.ctx, topic, partition)
	if err != nil {
		c.Fatal(err)
	}
	c.must("list the gaps of "+topic, func() error {
		return c.client.OnLeader(c.ctx, topic, partition, func(conn *rawclient.Client) error {
			resp, err := rawclient.Roundtrip[*kmsg.ListOffsetsResponse](conn, req)
			if err != nil {
				return err
			}
			p := &resp.Topics[0].Partitions[0]
			lag = wire.GapsOf(p).Records(0, batch.Offset(end))
			return kerr.ErrorForCode(p.ErrorCode)
		})
	})
	return lag
}

// checkLedgerGaps checks that the release's markers and aborted records are not lag.
func (c checker) checkLedgerGaps() {
	lag := c.lagFromStart(compat.TransactionalTopic, 0) + c.lagFromStart(compat.TransactionalTopic, 1)
	c.equal("lag in "+compat.TransactionalTopic, lag, int64(len(c.readCommitted(compat.TransactionalTopic))))
}

// checkQueue finishes the share group's records. Exactly the unfinished ones must be delivered, each
// with its next count, and the rejection of the last one must add a dead letter.
func (c checker) checkQueue(restored bool) {
	queue := c.want.Version4.Queue
	want := map[int64]int16{}
	for offset, count := range queue.Unfinished {
		want[offset] = count + 1
	}

	// A restored group starts anew at the last offset that its coordinator knew.
	if restored {
		for offset := queue.FirstOffset; offset < queue.EndOffset; offset++ {
			want[offset] = 1
		}
	}

	last := queue.EndOffset - 1
	decide := func(offset int64) int8 {
		if offset == last {
			return compat.Reject
		}
		return compat.Accept
	}
	got := map[int64]int16{}
	for got[last] == 0 {
		counts, err := c.client.Work(c.ctx, queue.Subscription(), decide)
		if err != nil {
			c.Fatalf("share group: %v", err)
		}
		maps.Copy(got, counts)
	}
	c.equal("delivery counts", got, want)

	letters := slices.Concat(queue.DeadLetters, []string{compat.JobValue(last)})
	c.must("wait for the dead letter", func() error { return c.client.AwaitEnd(c.ctx, compat.QueueDeadLetters, int64(len(letters))) })
	c.equal("dead letters of the share group", c.readCommitted(compat.QueueDeadLetters), slices.Sorted(slices.Values(letters)))
}

// checkMirrors reads the mirrors, which must reject producers. It then promotes them, after which
// they must continue at their ends and know the idempotency keys of the source.
func (c checker) checkMirrors() {
	data := c.want.Version4
	c.checkMirrorSources()
	for topic, m := range data.Mirrors {
		c.checkOffsets("of the mirror", topic, 0, 0, m.EndOffset)
		c.equal("records of "+topic, c.readMirror(topic, m.EndOffset), m.Values)
		if _, err := c.produceKeyed(topic, "early"); !errors.Is(err, kerr.PolicyViolation) {
			c.Errorf("%s: produce to the mirror = %v, want %v", topic, err, kerr.PolicyViolation)
		}
	}
	keyed := data.Mirrors[compat.KeyedMirror]
	c.equal("lag in "+compat.KeyedMirror, c.lagFromStart(compat.KeyedMirror, 0), int64(len(keyed.Values)))

	config := mirror.Config{Destination: c.client.DialOptions(), Logger: slog.New(slog.DiscardHandler), Now: time.Now}
	report, err := mirror.Promote(c.ctx, config, mirror.Promotion{Force: true})
	if err != nil {
		c.Fatalf("promote: %v", err)
	}
	c.equal("promoted partitions", len(report.Partitions), len(data.Mirrors))

	c.checkResends(compat.KeyedMirror, keyed)
	for topic, m := range data.Mirrors {
		if offset, err := c.produceKeyed(topic, "new"); err != nil || offset != m.EndOffset {
			c.Errorf("%s: offset after the promotion = %d, %v, want %d", topic, offset, err, m.EndOffset)
		}
	}
}

// produceKeyed sends a record whose key is its value, and returns its offset.
func (c checker) produceKeyed(topic, value string) (int64, error) {
	b := rawclient.Plain([]byte(value))
	b.Keys = b.Records
	b.Timestamp = c.want.StoppedAt.UnixMilli()
	return c.client.Produce(c.ctx, topic, 0, b.Bytes())
}

// checkResends sends each record of a promoted topic again, which must get its original offset.
func (c checker) checkResends(topic string, content compat.Mirror) {
	for want, value := range content.Values {
		if offset, err := c.produceKeyed(topic, value); err != nil || offset != want {
			c.Errorf("%s: offset of a resend = %d, %v, want %d", topic, offset, err, want)
		}
	}
}

// newAdmin returns a client for OnceMQ's own requests, which the test's cleanup closes.
func (c checker) newAdmin() *adminclient.Client {
	cl, err := c.client.NewKafkaClient(adminclient.Options()...)
	if err != nil {
		c.Fatal(err)
	}
	c.Cleanup(cl.Close)
	return adminclient.New(cl, adminclient.Timeouts{Request: hangTimeout, Leader: hangTimeout})
}

// checkMirrorSources checks what a copier needs to continue: each mirror's source and checkpoint.
func (c checker) checkMirrorSources() {
	statuses, err := c.newAdmin().MirrorStatuses(c.ctx)
	if err != nil {
		c.Fatal(err)
	}

	data := c.want.Version4
	c.equal("mirrors", slices.Sorted(maps.Keys(statuses)), slices.Sorted(maps.Keys(data.Mirrors)))
	for topic, s := range statuses {
		if s.State != "copying" || s.SourceClusterID != data.SourceCluster || s.Checkpoint == nil || s.Fault != "" {
			c.Errorf("%s: status = %+v, want a checkpoint of cluster %s", topic, s, data.SourceCluster)
		}
	}
}

// readMirror returns the values of a mirror by their offsets. Its batches must reach end.
func (c checker) readMirror(topic string, end int64) map[int64]string {
	values := map[int64]string{}
	for next := int64(0); next < end; {
		fetched, err := c.client.Fetch(c.ctx, topic, 0, next)
		if err != nil || len(fetched) == 0 {
			c.Fatalf("%s: fetch at offset %d = %d batches, %v", topic, next, len(fetched), err)
		}

		for _, raw := range fetched {
			h := c.header(compat.Batch{Sent: raw})
			next = h.FirstOffset + int64(h.LastOffsetDelta) + 1
			if isControl := h.Attributes&0x20 != 0; isControl {
				continue
			}

			batches, err := rawclient.ReadSparseBatches(raw)
			if err != nil {
				c.Fatal(err)
			}
			for i, value := range batches[0].Records {
				values[int64(batches[0].Offset(i))] = string(value)
			}
		}
	}
	return values
}
