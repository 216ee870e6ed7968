package outbox

import (
	"errors"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/outbox/store"
	"github.com/oncemq/oncemq/producer"
)

func TestPromotionWithoutACheckpointWaitsForAResend(t *testing.T) {
	stored, found := store.IDs{Cluster: "first", Topic: "a"}, store.IDs{Cluster: "second", Topic: "b"}

	// The command of release 0.4.0 does not say whether a promotion was forced.
	for _, forced := range []*bool{new(true), nil} {
		promotion := &adminclient.Promotion{SourceClusterID: "first", SourceTopicID: "a", Time: time.Unix(1e9, 0), Forced: forced}
		if since, err := missingSince(stored, found, promotion); !errors.As(err, new(resendError)) {
			t.Errorf("%s promotion: missingSince = %v, %v; want a resendError", promotion.Kind(), since, err)
		}
	}
}

func TestRowThatMayBeAConflictStaysPending(t *testing.T) {
	if result := newDelivery(producer.Receipt{ConflictUnknown: true}, nil).result(true); result.Outcome != store.Pending {
		t.Errorf("result = %+v, want none", result)
	}
}
