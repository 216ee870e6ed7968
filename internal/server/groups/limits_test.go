package groups_test

import (
	"encoding/binary"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// A small request cannot cause a log write or a response a thousand times its size.
func TestOffsetRequestsAreNotAmplified(t *testing.T) {
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		again := make([]int32, 5000)
		if codes := kafkatest.Commit(c, 8, strings.Repeat("g", 16_000), 1, again...); codes[0] != int16(errcode.InvalidCommitOffsetSize) {
			t.Errorf("commit of 80 MB: code = %d, want INVALID_COMMIT_OFFSET_SIZE", codes[0])
		}
		kafkatest.Commit(c, 8, "g", 1, 0)
		for v := int16(1); v <= 10; v++ {
			if got, want := offsetsOf(c, v, "g", "t", again...), offsetsOf(c, v, "g", "t", 0); got != want {
				t.Errorf("v%d: %.100s, want %s", v, got, want)
			}
		}
	})
}

// Large SyncGroup requests that are announced but never sent do not block other requests.
func TestUnsentAssignmentsDoNotBlockRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, c := servertest.Connect(t, request.Config{}, fakenode.TwoPartitions())
		head := kafkatest.Frame(kmsg.NewPtrSyncGroupRequest(), 1)[:wire.LengthSize+wire.PrefixSize]
		binary.BigEndian.PutUint32(head, 5<<20)
		for range 40 {
			stalled := h.Client()
			defer stalled.Close()
			stalled.Raw <- head
		}
		synctest.Wait()
		began := time.Now()
		if kafkatest.Commit(c, 8, "g", 1, make([]int32, 5000)...); time.Since(began) > 0 {
			t.Errorf("large commit waited %v, want no wait", time.Since(began))
		}
	})
}
