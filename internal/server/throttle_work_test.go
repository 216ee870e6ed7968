package server_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// throttleTime returns the longer throttle time of req and of an empty request behind it, which is
// charged for the work that ends after req's own charge.
func throttleTime(c *kafkatest.Client, req kmsg.Request) (millis int32) {
	for _, r := range []kmsg.Request{req, kafkatest.Produce(9, -1, nil)} {
		throttle, _ := kafkatest.Ask[kmsg.Response](c, r).(kmsg.ThrottleResponse).Throttle()
		millis = max(millis, throttle)
	}
	return millis
}

// Work takes no virtual time, so each reading advances the quotas' clock by a millisecond. The burst
// is half a millisecond less than the measured steps of the request take together.
func TestRequestPercentageChargesEachStepOfProduce(t *testing.T) {
	gzip := codectest.Codecs[1]
	for name, test := range map[string]struct {
		batch      []byte
		recompress bool
		steps      float64 // the check of the format, and each pass over the records
	}{
		"uncompressed": {kafkatest.Plain(1, "x"), false, 2},
		"compressed":   {kafkatest.Zeros(gzip, 1), false, 2},
		"large":        {kafkatest.Zeros(gzip, record.UsualBytesMax), false, 3},
		"recompressed": {kafkatest.Zeros(gzip, 1), true, 3},
	} {
		t.Run(name, func(t *testing.T) {
			runWithQuota(t, server.Config{}, quota.RequestTime, (test.steps-0.5)/10, func(t *testing.T, s quotaServer, _ *kafkatest.Client) {
				if test.recompress {
					enforceCodec(s.partition, 0, 1<<20)
				}
				var readings atomic.Int64
				synctest.Wait()
				server.SetQuotaClock(s.Server, func() time.Time { return time.Now().Add(time.Duration(readings.Add(1)) * time.Millisecond) })
				c := s.Client()
				defer c.Close()
				if throttleTime(c, kafkatest.ProduceOne(9, -1, test.batch)) == 0 {
					t.Errorf("no throttle time, want a charge for %v steps", test.steps)
				}
			})
		})
	}
}

func TestRequestPercentageIgnoresWaitsForOthers(t *testing.T) {
	const wait = 2 * time.Second
	large := kafkatest.Zeros(codectest.Codecs[1], record.UsualBytesMax)
	header, _ := batch.ParseHeader(large)
	holdTurn := func(s quotaServer) {
		_, release, _ := s.Server.Decompressors.DecompressLarge(large, header)
		time.AfterFunc(wait, release)
	}
	hold := func(b *memlimit.Budget) {
		all, _ := b.Reserve(b.Limit(), nil, nil)
		time.AfterFunc(wait, all.Release)
	}
	produce := kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "x"))
	search := rawclient.ListOffsetsRequest(7, rawclient.Topic{Name: "t"}, 0, 0)
	for name, test := range map[string]struct {
		req   kmsg.Request
		delay func(quotaServer)
	}{
		"produce waits for a decompressor": {kafkatest.ProduceOne(9, -1, large), holdTurn},
		"produce waits for the metadata": {produce, func(s quotaServer) {
			s.partition.SetStatus(func(status *partition.Status) { status.NeedsKeys = true })
			s.Node.Mu.Lock()
			defer s.Node.Mu.Unlock()
			s.Node.RefreshFunc = func() error { elapse(wait); return nil }
		}},
		"recompression waits for memory": {produce, func(s quotaServer) {
			enforceCodec(s.partition, 2, 1<<20)
			hold(&s.Server.Budgets.Recompressed)
		}},
		"search waits for a decompressor": {search, holdTurn},
		"search waits for memory":         {search, func(s quotaServer) { hold(&s.Server.Budgets.Responses) }},
	} {
		t.Run(name, func(t *testing.T) {
			runWithQuota(t, server.Config{}, quota.RequestTime, 1, func(t *testing.T, s quotaServer, c *kafkatest.Client) {
				s.partition.Append(large)
				test.delay(s)
				start := time.Now()
				if throttle := throttleTime(c, test.req); throttle != 0 || time.Since(start) != wait {
					t.Errorf("throttle time = %d ms after %v, want none after %v", throttle, time.Since(start), wait)
				}
			})
		})
	}
}
