package adminclient

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// ErrNoHandovers means that a cluster cannot hand its topics over.
var ErrNoHandovers = errors.New("it is not OnceMQ at cluster version 6 or later")

// Handover describes a topic that a planned promotion has made read-only on its source.
type Handover struct {
	ClusterID string    `json:"cluster_id"` // the ID of the cluster that takes the topic over
	Time      time.Time `json:"time"`       // when the topic became read-only
}

// Handovers returns those of the topics that the client may describe, or only that of one topic if its
// name is not empty. The error can be ErrNoHandovers. The client needs Options.
func (c *Client) Handovers(ctx context.Context, topic string) ([]adminapi.Handover, error) {
	list, err := ReadAnyNode(ctx, c, adminapi.DescribeHandovers, adminapi.DescribeMirrorsArguments{Topic: topic})
	rejected, _ := errors.AsType[RejectedError](err)
	if errors.Is(err, ErrNotOnceMQ) || rejected.HasCode(kerr.UnsupportedVersion) {
		return nil, ErrNoHandovers
	}
	return list, err
}

// KnownHandovers is KnownPromotions for handovers.
func (c *Client) KnownHandovers(ctx context.Context, topics ...string) (map[string]*Handover, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeouts.Leader)
	defer cancel()

	list, err := c.Handovers(ctx, onlyTopic(topics))
	if err != nil && !errors.Is(err, ErrNoHandovers) {
		return nil, fmt.Errorf("find out which topics are handed over: %w", Simplify(err))
	}

	handovers := make(map[string]*Handover, len(list))
	for _, h := range list {
		handovers[h.Topic] = &Handover{ClusterID: h.Cluster, Time: time.UnixMilli(h.Time).UTC()}
	}
	return handovers, nil
}
