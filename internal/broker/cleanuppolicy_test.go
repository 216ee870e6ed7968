package broker_test

import (
	"errors"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

func TestCleanupPolicyGovernsProduceAndDeleteRecords(t *testing.T) {
	b := start(t, testConfig(t))
	c, err := rawclient.Dial(b.Addr(), rawclient.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	topic, err := rawtest.CreateTopic(c, "t", 1)
	id, _, idErr := c.InitProducerID()
	if err := errors.Join(err, idErr); err != nil {
		t.Fatal(err)
	}
	setPolicy := func(policy string) {
		t.Helper()
		found, _ := b.Node().Topics().ByName("t")
		if err := b.Node().AlterTopic(t.Context(), found, metadata.Change{Set: metadata.Settings{"cleanup.policy": policy}}); err != nil {
			t.Fatal(err)
		}
	}
	produce := func(what string, epoch batch.Epoch, sequence batch.Sequence, key []byte, code int16, base batch.Offset) {
		t.Helper()
		sent := rawclient.Idempotent(id, epoch, sequence, []byte("v"))
		sent.Keys = [][]byte{key}
		if r, err := c.Produce(9, topic, 0, sent.Bytes()); err != nil || r.Code != code || r.Base != base {
			t.Errorf("%s: %+v, %v; want code %d and offset %d", what, r, err, code, base)
		}
	}
	key := []byte("k")
	produce("no key under delete", 0, 0, nil, 0, 0)
	setPolicy("compact")
	produce("retry of the stored batch", 0, 0, nil, 0, 0)
	produce("new batch without a key", 0, 1, nil, 87, -1)
	produce("batch behind the rejected one", 0, 2, key, 45, -1)
	produce("the same batch in the next epoch", 1, 0, key, 0, 1)
	setPolicy("")
	produce("no key under the empty policy", 1, 1, nil, 0, 2)

	for policy, want := range map[string]int16{"compact": 44, "compact,delete": 0, "": 0} {
		setPolicy(policy)
		_, err := c.DeleteRecords(topic, 0, 1)
		if rejection, ok := errors.AsType[*rawclient.CodeError](err); ok && rejection.Code != want || !ok && (err != nil || want != 0) {
			t.Errorf("DeleteRecords under cleanup.policy=%s: %v, want code %d", policy, err, want)
		}
	}
}
