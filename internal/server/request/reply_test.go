package request

import (
	"runtime"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

func newCall(key wire.Key) *Call {
	env := &Env{Metrics: NewMetrics([]wire.Key{key})}
	env.Budgets.setLimits(1<<20, memlimit.Plan{})
	return &Call{Env: env, Prefix: wire.Prefix{Key: key}}
}

// A large response is charged to its own budget, and allocates little more than its size.
func TestReplyRowsNeedsOnlyItsBuffer(t *testing.T) {
	const n, rowBytes = 10_000, 1000
	row := kmsg.DeleteGroupsResponseGroup{Group: strings.Repeat("g", rowBytes-4)}
	c, resp := newCall(wire.Key(kmsg.DeleteGroups)), kmsg.NewPtrDeleteGroupsResponse()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	err := ReplyRows(c, 8+n*rowBytes, resp, &resp.Groups, n, func(int) kmsg.DeleteGroupsResponseGroup { return row })
	runtime.ReadMemStats(&after)
	allocated, reserved := int64(after.TotalAlloc-before.TotalAlloc), c.Env.Budgets.ResponsesLarge.Reserved()
	if err != nil || len(c.Out) != 16+n*rowBytes || allocated > reserved+2*UnmeteredBytes || reserved > int64(len(c.Out)) {
		t.Errorf("response of %d bytes, %v; %d bytes allocated and %d reserved, want about its size", len(c.Out), err, allocated, reserved)
	}
}

func TestResponseAboveLimitIsNotBuilt(t *testing.T) {
	err := newCall(wire.KeyMetadata).Reply(ResponseBytesMax+1, func() kmsg.Response {
		t.Error("the response was built")
		return kmsg.NewPtrMetadataResponse()
	})
	if err == nil || !strings.HasPrefix(err.Error(), "response too large: Metadata v0") {
		t.Errorf("Reply = %v, want response too large", err)
	}
}

func TestResponseWithLongStringFails(t *testing.T) {
	err := newCall(wire.Key(kmsg.DeleteGroups)).Reply(2*wire.StringBytesMax, func() kmsg.Response {
		return &kmsg.DeleteGroupsResponse{Groups: []kmsg.DeleteGroupsResponseGroup{{Group: strings.Repeat("g", wire.StringBytesMax+1)}}}
	})
	if err == nil || !strings.HasPrefix(err.Error(), "response too large: DeleteGroups v0 has a string") {
		t.Errorf("Reply = %v, want response too large", err)
	}
}
