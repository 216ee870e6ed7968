//go:build integration

package javaclient

import (
	"fmt"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Whole batches never add up to exactly the partition's limit. A lagging consumer whose minimum
// equals that limit must get its records without waiting for fetch.max.wait.ms.
func TestLaggingConsumerDoesNotWaitForMinBytes(t *testing.T) {
	b := startBroker(t)
	c := dial(t, b)
	topic, err := rawtest.CreateTopic(c, "lagging", 1)
	if err != nil {
		t.Fatal(err)
	}
	const records, wanted = 80, 60 // more than 1 MiB remains after the wanted records
	for range records {
		result, err := c.Produce(rawclient.ProduceVersion, topic, 0, rawclient.Plain(make([]byte, 100_000)).Bytes())
		if err != nil || result.Code != 0 {
			t.Fatalf("produce = %+v, %v, want success", result, err)
		}
	}
	if got, want := runJava(t, "MinBytes.java", b.Addr(), "lagging", fmt.Sprint(wanted)), fmt.Sprintln(wanted); got != want {
		t.Errorf("records read = %q, want %q", got, want)
	}
}
