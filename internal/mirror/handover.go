package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

// This file has the steps in which a planned promotion makes the source's topics read-only.

// handoverStage says how far a planned promotion has got with its source.
type handoverStage int

const (
	sourceUnchecked handoverStage = iota
	sourceCannotHandOver
	sourceMayHandOver
	// sourceHandingOver means that some topics may be read-only, perhaps from an earlier command.
	sourceHandingOver
)

const writableWarning = "the source still accepts writes, which nobody will read, because it is not OnceMQ at cluster version 6 or later: " +
	"deny Write there or block its clients, unless you have done so"

// checkHandover finds out whether the source can hand over the topics of a survey. It changes nothing.
func (p *promoter) checkHandover(ctx context.Context, s *survey) error {
	handovers, err := p.source.Handovers(ctx, "")
	if errors.Is(err, adminclient.ErrNoHandovers) {
		p.handover = sourceCannotHandOver
		return nil
	}
	if err != nil {
		return p.source.failed("list the handovers of", err)
	}

	if p.handover < sourceMayHandOver {
		_, err := call(ctx, p.source, adminapi.HandOver, adminapi.NewHandover{Cluster: s.destinationID})
		if clientsecurity.Denied(err) {
			err = fmt.Errorf("a planned promotion needs Alter on the source's cluster, so give --from such a user: %w", err)
		}
		if err != nil {
			return p.source.failed("make the topics read-only on", err)
		}
		p.handover = sourceMayHandOver
	}

	for _, h := range handovers {
		switch {
		case s.mirrorOf(h.Topic) == nil:
		case h.Cluster == s.destinationID:
			p.handover = sourceHandingOver
		default:
			return obstaclef("the source's topic %s was handed over to cluster %s, which may have newer records: "+
				"copy that cluster instead, or give up its promotion with `oncemq mirror cancel`", h.Topic, h.Cluster)
		}
	}
	return nil
}

// handOver makes the originals of the mirrors read-only, if the source can do that.
func (p *promoter) handOver(ctx context.Context, s *survey, mirrors []*topic) error {
	if p.handover == sourceCannotHandOver {
		return nil
	}
	p.handover = sourceHandingOver

	var ids [][16]byte
	for _, t := range mirrors {
		if !t.replaced {
			ids = append(ids, t.mirror.Source.Topic)
		}
	}

	for page := range slices.Chunk(ids, adminapi.HandoverItemsMax) {
		if _, err := call(ctx, p.source, adminapi.HandOver, adminapi.NewHandover{Topics: page, Cluster: s.destinationID}); err != nil {
			return p.source.failed("make the topics read-only on", err)
		}
	}
	return nil
}

// confirmHandover succeeds if the high watermarks of the mirrors' originals cover every record that the
// source will ever acknowledge. handOver must have succeeded before.
func (p *promoter) confirmHandover(ctx context.Context, s *survey) error {
	if p.handover == sourceCannotHandOver {
		return nil
	}

	type results = adminclient.Results[topicPartition, struct{}]

	// The comparison rejects a mirror that is not sealed, and says more about it.
	partitions := partitionsOfTopics(slices.DeleteFunc(slices.Clone(s.topics), func(t *topic) bool { return t.replaced || !t.sealed() }))

	confirmed := askLeaders(ctx, p.source, s.source, partitions, func(ctx context.Context, node *kgo.Broker, led []topicPartition) (results, error) {
		got := make(results, len(led))
		for page := range slices.Chunk(led, adminapi.HandoverItemsMax) {
			var arguments []adminapi.HandoverPartition
			for _, at := range page {
				arguments = append(arguments, adminapi.HandoverPartition{Topic: s.source.topics[at.Topic].id, Partition: at.Partition})
			}

			_, err := adminclient.Call(ctx, node, adminapi.ConfirmHandover, arguments, p.source.Timeouts.Request)
			for _, at := range page {
				got[at] = adminclient.Result[struct{}]{Err: err}
			}
		}
		return got, nil
	})

	for _, at := range partitions {
		if err := confirmed[at].Err; err != nil {
			return p.source.failed("confirm that the topics are read-only on", err)
		}
	}
	return nil
}

// giveUp makes the source's topics writable again after a promotion has failed, even if ctx has ended.
// It returns the cause.
func (p *promoter) giveUp(ctx context.Context, cause error) error {
	if p.handover != sourceHandingOver {
		return cause
	}

	// Sealed mirrors may belong to a promotion that has promoted others, and so must be finished.
	if !is[stillSealed](cause) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), p.cfg.Timeout)
		defer cancel()

		plan, _, err := p.planCancellation(ctx)
		if err == nil {
			err = p.cancel(ctx, plan)
		}
		if err == nil {
			return cause
		}
		p.cfg.Logger.Warn("failed to make the source's topics writable again", "error", err)
	}
	return fmt.Errorf("%w; the source's topics may still be read-only, which `oncemq mirror cancel` ends", cause)
}
