//go:build integration

package broker_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

func TestConflictsOfEachCodecAndSize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startConflictCluster(t)
		c.create("t", "partition")
		padding := kgo.RecordHeader{Key: "padding", Value: make([]byte, 2000)}
		for i, codec := range []kgo.CompressionCodec{kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()} {
			producer, partition := c.as("User:admin", kgo.ProducerBatchCompression(codec)), int32(i%3)
			c.want("produce", producer.produce("t", payment(partition, "k", "original"), payment(partition, "k", fmt.Sprint(i, "é"), padding)), nil)
			time.Sleep(time.Millisecond) // for distinct log append times
		}
		large := payment(0, "k", "")
		large.Value = make([]byte, metadata.ConflictBytesMax)
		err := c.produce("t", payment(0, "k", "small"), large)
		c.want("too large a conflict", err, kerr.MessageTooLarge)

		all := c.wantConflicts("t", "0é 1é 2é 3é 4é")
		if all[0].Original != nil || all[3].Original == nil {
			t.Errorf("originals = %v and %v, want only the second, which was committed", all[0].Original, all[3].Original)
		}
		c.wantPages(adminapi.ConflictsArguments{Topic: "t", Since: all[3].Received}, "3é 4é")
		c.wantPages(adminapi.ConflictsArguments{Topic: "t", From: 99, Since: 1}, "")
		c.wantPages(adminapi.ConflictsArguments{Topic: "t", MaxBytes: 5000}, "0é 1é|2é 3é|4é")
		c.wantPages(adminapi.ConflictsArguments{Topic: "t", From: 3, MaxBytes: 3}, "3~|4~")
		c.want("produce", c.produce("t", payment(1, "k", "a"), payment(1, "k", "b"), payment(1, "k", "c"), payment(1, "k", "a")), nil)
		c.wantPages(adminapi.ConflictsArguments{Topic: "t", From: 4, Limit: 2}, "4é a|b c")
		_, err = c.page(adminapi.ConflictsArguments{Topic: "t", MaxBytes: adminapi.ConflictPageBytesMax + 1})
		c.want("too large a page", err, kerr.InvalidRequest)
	})
}
