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
		sharehistory.AcquiredAgain: "delivered after ack", sharehistory.ConfirmedTwice: "confirmed twice",
		sharehistory.ConfirmedUnlocked: "confirmed without lock", sharehistory.Dropped: "dropped",
		sharehistory.CountNotRising: "wrong delivery count", sharehistory.FalseDeadLetter: "needless dead letter",
		sharehistory.WrongRecord: "wrong record",
	} {
		report := &verify.Report{ShareGroups: new(shareload.Counts)}
		report.Add(kind, 2, nil, "offset 7 is wrong")
		report.Count(kind, 2)
		result := newVerifyResult(report, verifyOptions{})

		if err := result.err(); err == nil || err.Error() != "verification failed: "+label+" 3" {
			t.Errorf("%s: error = %v, want one that counts %q", kind, err, label)
		}
		if text := result.text(); !strings.Contains(text, label+"  ") || !strings.Contains(text, "partition 2: offset 7 is wrong") || !strings.HasSuffix(text, "FAILED\n") {
			t.Errorf("%s: the report lacks the label, the evidence or the verdict:\n%s", kind, text)
		}
	}
}

func TestSingleFaultsOfMembersAreSingular(t *testing.T) {
	counts := &shareload.Counts{Stalls: 1, Disconnects: 1, Repeated: 1, Fates: sharehistory.Fates{Redelivered: 1}}
	text := newVerifyResult(&verify.Report{ShareGroups: counts}, verifyOptions{}).text()
	for _, want := range []string{"1 stall, 1 disconnect, 1 repeated request\n", "1 record more than once"} {
		if !strings.Contains(text, want) {
			t.Errorf("the report lacks %q:\n%s", want, text)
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
