package offlinecmd

import (
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/offline"
)

// A partition whose files the disk cannot open must not look empty.
func TestUnexaminedPartitionIsNotReportedAsEmpty(t *testing.T) {
	unread := offline.GroupInspection{Topic: "payments", Group: 1, OpenError: "open segment: input/output error"}
	found := offline.Inspection{Groups: []offline.GroupInspection{{Opens: true}, unread}}

	text := newCheckReport("data", found).String()
	if strings.Contains(text, "no records") || !strings.Contains(text, "no segment could be examined") {
		t.Errorf("report:\n%s", text)
	}
}
