package sim

import (
	"errors"
	"math"
	"testing"

	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// A kind without a model would otherwise go unnoticed until some seed writes it.
func TestLedgerModelsEveryKindOfCommand(t *testing.T) {
	for kind := range seglog.Kind(math.MaxUint8) {
		if !kind.IsPartitionCommand() {
			continue
		}
		l := newLedger(&table{Table: dedupe.New(dedupe.RulesVersion, 0)})
		if err := l.applyKind(2, seglog.Entry{Kind: kind, Version: 1, Data: make([]byte, 256)}); errors.Is(err, errNoModel) {
			t.Error(err)
		}
	}
}
