package mirror_test

import (
	"fmt"
	"testing"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/mirror"
)

// A committed offset is written as TOPIC/PARTITION@OFFSET, such as "pay/0@7".

// createShareGroup starts a share group at the beginning of partition 0.
func (s *site) createShareGroup(group, topic string) {
	s.t.Helper()
	s.must(s.CommitReset(s.t.Context(), group, true, []adminclient.ResetPartition{{Topic: topic}}))
}

func TestShareGroupsOnEitherSideAreLeftAlone(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSite(1), w.startSite(1)
		source.createTopic("pay", 1)
		source.produce("pay", 0, "a", "b")
		source.commit("billing", "pay", 1)
		source.createShareGroup("theirs", "pay")
		source.createShareGroup("both", "pay")
		standby.createTopic("local", 1)
		for _, group := range []string{"ours", "both", "billing"} {
			standby.createShareGroup(group, "local")
		}

		c := w.startCopier(source, standby)
		c.heldBack(`consumer group "billing" cannot be copied, because the destination has a share group of that name`)
		w.wantNotReady(source, standby, "share group of that name")

		_, err := standby.Admin.DeleteGroup(t.Context(), "billing")
		w.must(err)
		c.checkpoint()
		standby.wantOffsets("billing", "pay/0@1")

		report, err := w.promote(w.config(source, standby), mirror.Promotion{})
		w.must(err)
		if len(report.Warnings) != 2 || fmt.Sprint(report.Groups) != "[billing]" {
			t.Errorf("report = %+v, want the group billing and two warnings", report)
		}
		wantText(t, "warnings", fmt.Sprint(report.Warnings), `share group "both" is not copied`, `share group "theirs" is not copied`)
	})
}
