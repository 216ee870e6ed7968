package api_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/checklist"
)

func TestCheckLimitsItsFindings(t *testing.T) {
	var got struct {
		Checks []struct {
			checklist.Result
			Total int
		}
	}
	c := shared(t)
	for _, topic := range []string{"keyless-1", "keyless-2", "keyless-3"} {
		c.createOn(t, topic, []int32{1, 2, 3})
	}

	eventually(t, func() bool { // a busy node may time out
		c.do(t, http.MethodGet, "/v1/cluster/check?limit=2&payment_topics=keyless-.&skip=idempotence,mirrors", "").want(t, http.StatusOK, &got)
		for _, r := range got.Checks {
			if skipped := strings.Contains("idempotence mirrors", r.Check); skipped != (r.Status == checklist.Skipped) {
				t.Fatalf("%s has the status %s", r.Check, r.Status)
			}
			if r.Check == "payment-keys" && (r.Total != 3 || len(r.Findings) != 2) {
				t.Logf("%+v, want 2 of 3 findings", r)
				return false
			}
		}
		return len(got.Checks) == len(checklist.Names())
	})

	// After \Q, the rest is a literal in the whole list, but not in its items.
	large := strings.Repeat(",(.?){999}", 400)
	for _, query := range []string{
		"skip=typo", "topics=(", "limit=0", "payment_topics=" + strings.Repeat("a", 5000),
		"topics=" + url.QueryEscape(large), "exclude_topics=" + url.QueryEscape(strings.ReplaceAll(large, ",", "")), "payment_topics=" + url.QueryEscape(`\Q`+large),
	} {
		c.do(t, http.MethodGet, "/v1/cluster/check?"+query, "").wantError(t, http.StatusBadRequest, "INVALID_REQUEST")
	}
}
