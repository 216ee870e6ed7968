//go:build integration

package e2e

import (
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// A node with a replaced disk is not ready until it has copied its replicas, which a throttle delays
// here. The other nodes stay ready.
func TestReplacedDiskIsNotReadyUntilItVotes(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	topic := replicatedTopic(t, c, nil)
	client := newFranz(t, c.Node(0))
	for range 8 {
		value := make([]byte, 512<<10)
		_, _ = rand.Read(value)
		noError(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: topic.Name, Value: value}).FirstErr())
	}
	setRate := func(rate string) {
		eventually(t, func() (bool, string) {
			altered, err := kadm.NewClient(client).AlterBrokerConfigs(t.Context(), []kadm.AlterConfig{{Name: "replica.catchup.rate", Value: &rate}})
			return err == nil && altered[0].Err == nil, fmt.Sprint(altered, err)
		})
	}
	setRate("1")
	noError(t, c.Node(2).Kill())
	noError(t, os.RemoveAll(c.Config(2).Data))
	noError(t, c.Start(2))
	eventually(t, func() (bool, string) {
		resp, err := http.Get("http://" + c.Config(2).HTTP + "/readyz")
		if err != nil {
			return false, err.Error()
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body)
		if resp.StatusCode == http.StatusOK {
			t.Fatal("/readyz is 200 before the replica is copied")
		}
		return resp.StatusCode == http.StatusServiceUnavailable && strings.Contains(string(body), "not voting yet in 1 partition"), string(body)
	})
	awaitStatus(t, c.Node(0), "/readyz", http.StatusOK)
	setRate("104857600")
	awaitStatus(t, c.Node(2), "/readyz", http.StatusOK)
	awaitFullISR(t, c, topic)
}
