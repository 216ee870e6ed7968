package offlinecmd

import (
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

func TestRecoveryPlanNamesDuplicatesAndOpenTransactions(t *testing.T) {
	plan := recovered{Recovery: adminapi.Recovery{
		Count:            1,
		OpenTransactions: []adminapi.RecordsFrom{{Topic: "ledger", Partition: 2, Offset: 40}},
		Duplicates:       []adminapi.DuplicateKey{{Topic: "payments", Offset: 7, OtherPartition: 1, OtherOffset: 3}},
		KeysUnchecked:    []adminapi.RecordsFrom{{Topic: "refunds", Partition: 1, Offset: 9}},
		MayForgetKeys:    true,
	}}.describe()

	for _, want := range []string{
		"or get aborted ones:\n  ledger/2 from offset 40\n",
		"skip one of each pair:\n  payments/0 offset 7 and payments/1 offset 3\n",
		"some of them twice:\n  refunds/1 from offset 9\n",
		`logs "dropped corrupt key run"`,
	} {
		if !strings.Contains(plan, want) {
			t.Errorf("the plan lacks %q:\n%s", want, plan)
		}
	}
}
