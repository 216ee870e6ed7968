package kafkatest

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// NewFranz returns a franz-go client. The test's cleanup closes the client.
func NewFranz(t testing.TB, options ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return client
}
