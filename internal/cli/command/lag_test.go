package command

import (
	"fmt"
	"net/http"
	"regexp"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// Each writer adds four offsets, of which only the first has a record for a consumer.
var offsetGapWriters = map[string]func(t transactionTest, value string){
	"transactions": func(t transactionTest, value string) {
		t.want("transaction enable", 0, "")
		producer := t.producer("p")
		defer producer.Close()

		t.begin(producer, value)
		t.must(producer.EndTransaction(t.Context(), kgo.TryCommit))
		t.begin(producer, "aborted")
		t.must(producer.EndTransaction(t.Context(), kgo.TryAbort))
		t.await("transaction describe p", "CompleteAbort")
	},
	"duplicates": func(t transactionTest, value string) {
		t.want("topic alter t --config dedup.by=key", 0, "")
		var copies []*kgo.Record
		for range 4 {
			copies = append(copies, &kgo.Record{Topic: "t", Key: []byte(value), Value: []byte(value)})
		}
		kafkatest.ProduceTogether(t.T, t.addr, copies...)
	},
}

func TestMarkersAndOffsetGapsAreNeitherLagNorLoss(outer *testing.T) {
	for name, write := range offsetGapWriters {
		outer.Run(name, func(inner *testing.T) {
			cluster := brokertest.Start(inner, 1, brokertest.HTTP)
			t := transactionTest{inner, cluster.Addr(1)}
			wantPage := func(path string, status int, pattern string) {
				t.Helper()
				got, body := get(t.T, "http://"+cluster.Broker(1).HTTPAddr()+path)
				if got != status || !regexp.MustCompile(pattern).MatchString(body) {
					t.Errorf("GET %s = %d %.2000s, want %d and %s", path, got, body, status, pattern)
				}
			}
			wantGroup := func(group string, lag, missed int) {
				t.Helper()
				totals := fmt.Sprintf(`"lag":%d,"missed":%d,"member`, lag, missed)
				t.want("group describe --json "+group, 0, totals)
				wantPage("/v1/groups/"+group, http.StatusOK, totals)
				wantPage("/metrics", http.StatusOK, fmt.Sprintf(`kafka_consumergroup_lag{consumergroup="%s".*} %d\n`, group, lag))
			}

			t.want("topic create t --partitions 1", 0, "created")
			write(t, "first")
			t.want("group reset done --topic t --to 1 --execute", 0, "")
			t.want("group reset behind --topic t --to 0 --execute", 0, "")
			wantGroup("done", 0, 0)
			wantGroup("behind", 1, 0)

			// The gap is deleted, a record follows it, and the node restarts.
			_, admin := newClient(t.T, kgo.SeedBrokers(t.addr))
			deleted, err := admin.DeleteRecords(t.Context(), kadm.Offsets{"t": {0: {Topic: "t", At: 4}}})
			t.must(err)
			t.must(deleted.Error())
			wantGroup("done", 0, 0)
			write(t, "second")
			cluster.Stop(1)
			cluster.Restart(1)

			wantGroup("done", 1, 0)
			wantGroup("behind", 1, 1)
			t.want("group describe behind", 0, "missed: offsets 0 to 3 of t/0")
			wantPage("/metrics", http.StatusOK, `(?s)partition_deleted_end_offset{[^}]*"t"} 1\n.*partition_records_end_offset{[^}]*"t"} 5\n`)
			wantPage("/v1/groups/behind/records?topic=t", http.StatusConflict, "OFFSET_OUT_OF_RANGE")
			wantPage("/v1/groups/done/records?topic=t", http.StatusOK, `"second"`)
			t.want("consume t -e --group done --isolation-level read_committed", 0, "^second\n$")
			t.want("consume t -e --group behind --isolation-level read_committed", 0, "unread records were deleted")
		})
	}
}

func TestLagSaysThatItLeavesOutHiddenTopics(test *testing.T) {
	t := mirrorTest{test}
	site := t.startSecuredSite("site")
	for _, topic := range []string{"seen", "secret"} {
		t.want("topic create -p 1 "+topic+site.admin, 0)
		t.want("produce "+topic+site.admin+" < a\n", 0)
	}
	const reset = " --topic seen --topic secret --to beginning --execute"
	t.want("group reset readers"+reset+site.admin, 0)
	t.want("group reset workers --share"+reset+site.admin, 0)
	t.want("acl allow site-copier --operation describe --topic seen --group *"+site.admin, 0)

	const note = ` \(without the topics that you may not describe\)`
	for _, group := range []string{"readers", "workers"} {
		t.want("group describe "+group+" -F "+site.copier, 0, "lag 1"+note, "!secret")
		t.want("group describe "+group+" --json -F "+site.copier, 0, `"hidden_topics":true`)
		t.want("group describe "+group+site.admin, 0, "lag 2\n")
	}
}
