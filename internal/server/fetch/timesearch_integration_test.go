//go:build integration

package fetch_test

import (
	"testing"

	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server/fetch"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// The result of a search is written as ERROR:OFFSET@TIMESTAMP/LEADER_EPOCH, where -1 means none. So
// "0:5@900/3" is a record at offset 5 with the timestamp 900, and "0:-1@-1/-1" is no match.

// An unreadable batch fails only the lookup of its partition.
func TestTimestampLookupInCorruptBatches(t *testing.T) {
	broken := kafkatest.Plain(2, "")
	broken[rawclient.BatchHeaderSize+3]++
	for name, x := range map[string]struct {
		stored []byte
		err    error
		want   string
		logged bool
	}{
		"malformed records":             {kafkatest.Seal(broken), nil, "87:-1@-1/-1", true},
		"codec bit without compression": {func() []byte { b := kafkatest.Plain(1, ""); b[22] = 4; return kafkatest.Seal(b) }(), nil, "87:-1@-1/-1", true},
		"decompression bomb":            {kafkatest.Zeros(kafkatest.Codec("gzip"), request.DecompressedBytesMax), nil, "87:-1@-1/-1", true},
		"disk error":                    {kafkatest.Plain(1, ""), fakenode.ErrDisk, "56:-1@-1/-1", true},
		"corrupt log":                   {kafkatest.Plain(1, ""), partition.ErrCorrupt, "56:-1@-1/-1", false},
		"log start offset moved":        {kafkatest.Plain(1, ""), partition.ErrOutOfRange, "78:-1@-1/-1", false},
		"deposed leader":                {kafkatest.Plain(1, ""), raftgroup.ErrNotLeader, "78:-1@-1/-1", false},
		"stopped partition":             {kafkatest.Plain(1, ""), raftgroup.ErrStopped, "78:-1@-1/-1", false},
	} {
		node := fakenode.New()
		node.AddTopic("t", 1)
		p := node.At("t", 0)
		p.Append(x.stored)
		p.ReadErr = x.err
		servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
			for _, timestamp := range []int64{fetch.TimestampNewest, 0} {
				if got := offsetAt(c, 7, timestamp); got != x.want {
					t.Errorf("%s, time %d: %s, want %s", name, timestamp, got, x.want)
				}
			}
			if x.logged {
				h.WantLog("timestamp lookup failed")
			}
		})
	}
}
