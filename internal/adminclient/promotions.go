package adminclient

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// Promotion describes a topic that was a mirror.
type Promotion struct {
	SourceClusterID string    `json:"source_cluster_id"` // the ID of the cluster that was copied
	SourceTopicID   string    `json:"source_topic_id"`   // the topic's ID in that cluster
	Time            time.Time `json:"time"`              // when the topic was promoted
	// Checkpoint is the time of the oldest partition's last checkpoint. The topic had every record that
	// the source had acknowledged by then. It is null if a partition had none, or if it is unknown.
	Checkpoint *time.Time `json:"checkpoint"`
	// Forced means that records which the source acknowledged after the checkpoint may be missing. It is
	// null if the topic does not remember that, and then it has no checkpoint either.
	Forced *bool `json:"forced"`
	// KeysComplete means that the topic had the idempotency keys of its records, so that it drops their
	// resends. It is null if the topic does not remember that.
	KeysComplete *bool `json:"keys_complete"`
}

// Promotions returns the promoted topics that the client may describe, by name, or only the one named
// topic if that is not empty. Apache Kafka has none. The error can wrap ErrOldRelease. The client
// needs Options.
func (c *Client) Promotions(ctx context.Context, topic string) (map[string]*Promotion, error) {
	described, err := ReadAnyNode(ctx, c, adminapi.DescribePromotions, adminapi.DescribeMirrorsArguments{Topic: topic})
	rejected, _ := errors.AsType[RejectedError](err)
	switch {
	case errors.Is(err, ErrNotOnceMQ):
		err = nil
	case rejected.HasCode(kerr.UnsupportedVersion):
		err = ErrOldRelease
	}
	if err != nil {
		return nil, fmt.Errorf("find out which topics were promoted: %w", Simplify(err))
	}

	promotions := make(map[string]*Promotion, len(described))
	for _, p := range described {
		promotions[p.Topic] = newPromotion(p)
	}
	return promotions, nil
}

func newPromotion(p adminapi.Promotion) *Promotion {
	described := &Promotion{
		SourceClusterID: p.Source.Cluster,
		SourceTopicID:   FormatTopicID(p.Source.Topic),
		Time:            time.UnixMilli(p.Time).UTC(),
		Forced:          p.Forced,
		KeysComplete:    p.KeysComplete,
	}
	if p.Checkpoint > 0 {
		described.Checkpoint = new(time.UnixMilli(p.Checkpoint).UTC())
	}
	return described
}

// KnownPromotions is Promotions for a description of at least these topics, which can do without the
// result. It waits at most Timeouts.Leader.
func (c *Client) KnownPromotions(ctx context.Context, topics ...string) (map[string]*Promotion, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeouts.Leader)
	defer cancel()
	return c.Promotions(ctx, onlyTopic(topics))
}

// onlyTopic returns the argument of an operation that describes either one topic or all.
func onlyTopic(topics []string) string {
	if len(topics) == 1 {
		return topics[0]
	}
	return ""
}

// Kind returns "forced", "planned" or "unknown".
func (p *Promotion) Kind() string {
	switch {
	case p.Forced == nil:
		return "unknown"
	case *p.Forced:
		return "forced"
	default:
		return "planned"
	}
}

// FormatCheckpoint returns the checkpoint's time, or "unknown".
func (p *Promotion) FormatCheckpoint() string {
	if p.Checkpoint == nil {
		return "unknown"
	}
	return p.Checkpoint.Format(time.RFC3339)
}

// String returns the time, the kind and the checkpoint.
func (p *Promotion) String() string {
	how := ""
	if p.Forced != nil {
		how = " (" + p.Kind() + ")"
	}
	return fmt.Sprintf("promoted at %s%s; last checkpoint: %s", p.Time.Format(time.RFC3339), how, p.FormatCheckpoint())
}
