package mirror

import (
	"errors"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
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

func TestKeysAreUnknownIfTheirFailedComparisonIsAccepted(t *testing.T) {
	p := &promoter{Promotion: Promotion{Accept: []adminapi.DifferenceKind{adminapi.KeysDiffer}}, cfg: Config{Now: time.Now}}
	state := inspection{
		topics:  []*topic{{name: "pay"}},
		configs: adminclient.Results[string, map[string]string]{"pay": {Value: map[string]string{"dedup.by": "key"}}},
	}

	for _, failure := range []error{nil, errors.New("no leader")} {
		accepted, _ := p.judge(comparison{errs: map[adminapi.DifferenceKind]error{adminapi.KeysDiffer: failure}})
		report := Report{keysComplete: make(map[string]*bool)}
		report.addAccepted(state, accepted)
		if known := report.keysComplete["pay"] != nil; known != (failure == nil) {
			t.Errorf("after a comparison with the error %v: known = %t", failure, known)
		}
	}
}
