package toolscmd

import (
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/sharehistory"
	"github.com/oncemq/oncemq/internal/tools/verify/shareload"
)

func TestEachViolationOfShareGroupsIsShownAndFails(t *testing.T) {
	for kind, label := range map[history.Kind]string{
		sharehistory.AcquiredAgain: "returned", sharehistory.ConfirmedTwice: "two owners", sharehistory.ConfirmedUnlocked: "no lock",
		sharehistory.Dropped: "dropped", sharehistory.CountNotRising: "wrong count", sharehistory.FalseDeadLetter: "false letter",
		sharehistory.WrongRecord: "wrong record",
	} {
		result := newVerifyResult(&verify.Report{
			ShareGroups: new(shareload.Counts), Violations: map[history.Kind]int{kind: 3},
			Evidence: []verify.Evidence{{Kind: kind, Partition: 2, ProducerID: -1, Sequence: -1, Detail: "offset 7 is wrong"}},
		}, verifyOptions{})

		if err := result.err(); err == nil || err.Error() != "verification failed: "+label+" 3" {
			t.Errorf("%s: error = %v, want one that counts %q", kind, err, label)
		}
		if text := result.text(); !strings.Contains(text, "partition 2: offset 7 is wrong") || !strings.HasSuffix(text, "FAILED\n") {
			t.Errorf("%s: the report lacks the evidence or the verdict:\n%s", kind, text)
		}
	}
}

func TestShareGroupsExcludeTheOtherKindsOfRun(t *testing.T) {
	for _, other := range []string{"--transactions", "--idempotency-keys"} {
		cmd := VerifyCommand()
		if err := cmd.ParseFlags([]string{"--share-groups", other}); err != nil {
			t.Fatal(err)
		}
		if err := cmd.RunE(cmd, nil); err == nil || !strings.Contains(err.Error(), "--share-groups excludes") {
			t.Errorf("with %s: error = %v, want a usage error", other, err)
		}
	}
}
