//go:build integration

package javaclient

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/testutil/brokershim"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// The producer takes DUPLICATE_SEQUENCE_NUMBER as a success without an offset, and does not resend.
func TestDuplicateSequenceIsSuccess(t *testing.T) {
	address := brokershim.Start(t, startBroker(t).Addr(), brokershim.OnBatch(func(b rawclient.Batch, store func(rawclient.Batch) brokershim.Result) brokershim.Result {
		result := store(b)
		if result.ErrorCode == 0 && b.Sequence == 1 {
			return brokershim.Respond(kerr.DuplicateSequenceNumber.Code, -1)
		}
		return result
	}))
	if got, want := runJava(t, "ProduceSingly.java", address, "payments"), "0\n-1\n2\n"; got != want {
		t.Errorf("offsets:\n%swant:\n%s", got, want)
	}
}
