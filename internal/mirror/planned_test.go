package mirror

import (
	"errors"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

func TestAcceptingRecordsDoesNotSkipTheirComparison(t *testing.T) {
	failure := errors.New("no leader")
	for kind, waits := range map[adminapi.DifferenceKind]bool{adminapi.RecordsDiffer: true, adminapi.KeysDiffer: false} {
		p := &promoter{Promotion: Promotion{Accept: []adminapi.DifferenceKind{kind}}, cfg: Config{Now: time.Now}}

		accepted, reasons := p.judge(comparison{errs: map[adminapi.DifferenceKind]error{kind: failure}})
		if errors.Is(errors.Join(reasons...), failure) != waits || (len(accepted) == 0) != waits {
			t.Errorf("%s: accepted %v and waits for %v, want to wait: %t", kind, accepted, reasons, waits)
		}
	}
}
