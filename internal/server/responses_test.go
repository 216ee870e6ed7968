package server_test

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
)

// These functions describe a response for partition 0 alone, as kafkatest.WantProduced and
// kafkatest.WantFetched expect it.

// storedAt is a successful produce to a log that starts at offset 0.
func storedAt(baseOffset int64) string { return fmt.Sprintf("0:0@%d,0", baseOffset) }

// failedWith is a failed produce, with neither a base offset nor a log start offset.
func failedWith(err *kerr.Error) string { return fmt.Sprintf("0:%d@-1,-1", err.Code) }

// noRecordsUpTo is a successful fetch without records.
func noRecordsUpTo(highWatermark int64) string { return fmt.Sprintf("0:0<%d", highWatermark) }
