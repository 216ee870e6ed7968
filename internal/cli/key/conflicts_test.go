package key

import (
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

func TestLaterPagesContinueTheTable(t *testing.T) {
	var out strings.Builder
	for page := range 2 {
		if err := (conflictsOptions{}).print(&out, []adminapi.Conflict{{Value: []byte("40.00")}}, page == 0); err != nil {
			t.Fatal(err)
		}
	}
	if lines := strings.Split(out.String(), "\n"); len(lines) != 4 || !strings.HasPrefix(lines[0], "RECEIVED") || lines[1] != lines[2] {
		t.Errorf("output = %q, want one heading and two aligned rows", lines)
	}
}
