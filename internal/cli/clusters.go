package cli

import (
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// MergeBrokers combines several lists of bootstrap brokers, the last one first. A client must not
// mix clusters, and a later list may be meant to override an earlier one. So if the last list
// responds, an earlier one is kept only if it responds as the same cluster. It warns about a list
// that it drops, and about falling back from the last one.
func MergeBrokers(ctx context.Context, env Env, lists [][]string) []string {
	ids := make([]*string, len(lists))
	var wg sync.WaitGroup
	for i, brokers := range lists {
		wg.Go(func() { ids[i] = clusterID(ctx, brokers) })
	}
	wg.Wait()
	n, last := env.reporter(), len(lists)-1
	merged, chosen := slices.Clone(lists[last]), strings.Join(lists[last], ",")
	for i, brokers := range slices.Backward(lists[:last]) {
		switch earlier := strings.Join(brokers, ","); {
		case ids[last] == nil:
			n.printf("warning: no response from %s; also trying %s", chosen, earlier)
		case ids[i] == nil:
			n.printf("warning: ignoring %s, which does not respond; using %s", earlier, chosen)
			continue
		case *ids[i] != *ids[last]:
			n.printf("warning: ignoring %s, which is another cluster; using %s", earlier, chosen)
			continue
		}
		merged = append(merged, brokers...)
	}
	return merged
}

// clusterID returns the ID of the brokers' cluster, or nil if none of them responds in time.
func clusterID(ctx context.Context, brokers []string) *string {
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.ClientID("oncemq"))
	if err != nil {
		return nil
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if client.Ping(ctx) != nil { // unlike other requests, it does not retry a refused connection
		return nil
	}
	cluster, err := hedged(ctx, kadm.NewClient(client).BrokerMetadata)
	if err != nil {
		return nil
	}
	return &cluster.Cluster
}
