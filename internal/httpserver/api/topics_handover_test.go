package api_test

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

func TestHandedOverTopicIsDescribedAndRejectsRecords(t *testing.T) {
	t.Parallel()
	c, ctx := shared(t), testContext(t)
	client := c.client(t, adminclient.Options()...)
	created, err := kadm.NewClient(client).CreateTopic(ctx, 1, -1, nil, "handed-over")
	must(t, err)
	_, err = adminclient.Call(ctx, client.SeedBrokers()[0], adminapi.HandOver, adminapi.NewHandover{Topics: [][16]byte{created.ID}, Cluster: "new-site"}, patience)
	must(t, err)

	var topic adminclient.Topic
	c.do(t, "GET", "/v1/topics/handed-over", "").want(t, 200, &topic)
	if h := topic.Handover; h == nil || h.ClusterID != "new-site" || h.Time.IsZero() {
		t.Errorf("handover = %+v, want the new cluster and a time", h)
	}

	if r := c.do(t, "POST", "/v1/topics/handed-over/records", `{"value":1}`); r.status != 400 || !strings.Contains(string(r.body), "cluster new-site") {
		t.Errorf("status %d with %s, want 400 with the new cluster", r.status, r.body)
	}
}
